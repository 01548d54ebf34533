//! Opens a connection to a server, logs in, and receives what the server publishes.

mod addresses;
pub(crate) mod connection;
pub(crate) mod connector;
pub(crate) mod dialer;
pub(crate) mod feed;
pub(crate) mod info;
pub(crate) mod link;
pub(crate) mod listener;
pub(crate) mod loading;
pub(crate) mod login;
pub(crate) mod name;
mod twemproxy;
