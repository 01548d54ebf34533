//! What the commands exchange with their user: output, errors, exit codes and signals.

pub(crate) mod locks;
pub(crate) mod output;
pub(crate) mod signals;
