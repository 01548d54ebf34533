//! API keys, licences and identities.

mod api_keys;
mod audit;
mod canaries;
mod deleted_keys;
mod direct_clients;
mod emptied_nodes;
mod endings;
mod full_server;
mod idle;
mod isolation;
mod licence_file;
pub(crate) mod licences;
mod limits;
mod metering;
mod polar_settings;
mod secret_files;
pub(crate) mod setup;
mod two_identities;

pub(crate) use setup::Scratch;
