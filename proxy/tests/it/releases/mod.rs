//! The data of earlier releases, and `everlock cluster upgrade`.

mod data_set;
mod interrupted;
mod opening;
mod refusals;
mod upgrade;
