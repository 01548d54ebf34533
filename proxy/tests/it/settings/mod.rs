//! Flags, variables and files.

mod config;
mod forms;
mod variables;
