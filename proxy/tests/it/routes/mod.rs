//! The HTTP API: one file for each route, and others for what all routes share.

mod acquire;
mod disconnect;
mod extend;
mod fairness;
mod fencing;
mod health;
mod jobs;
mod kinds;
mod limits;
mod openapi;
mod outage;
mod overload;
mod release;
mod requests;
mod runs;
mod status;
mod steps;
mod warnings;
