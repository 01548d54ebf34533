//! Keys, arguments, values and errors of Redis, which all commands share.

pub(crate) mod arguments;
pub(crate) mod errors;
pub(crate) mod keys;
pub(crate) mod values;
