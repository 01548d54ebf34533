//! One file for each route, one for the kinds of locks, one for steps, and one for warnings.

mod acquire;
mod extend;
mod health;
mod jobs;
mod kinds;
mod release;
mod status;
mod steps;
mod warnings;
