//! The commands for operators, the help and the output. `locks/` has the commands that take locks.

mod advice;
mod cluster;
mod help;
mod operating;
mod printing;
mod recovery;
mod tune;
