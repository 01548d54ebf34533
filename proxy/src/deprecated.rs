//! The names of earlier releases: flags, variables, keys of the file, routes and fields.
//!
//! They keep working, but the help does not show them. Each is translated to today's name here, and has no
//! logic of its own.

pub(crate) mod readiness;
pub(crate) mod settings;
