//! The data and the command lines of earlier releases, and `everlock cluster upgrade`.

mod command_lines;
mod data_set;
mod interrupted;
mod opening;
mod refusals;
mod upgrade;
