//! Which servers are nodes, and whether their votes count.

pub(crate) mod admission;
pub(crate) mod clock_monitor;
pub(crate) mod generation;
pub(crate) mod init;
pub(crate) mod layout;
pub(crate) mod marker;
pub(crate) mod moving;
pub(crate) mod recovery;
pub(crate) mod settings;
pub(crate) mod statements;
pub(crate) mod succession;
