//! The requests and responses of everlock's HTTP API, and the checks of their fields.
//!
//! **This crate has no public interface for Rust.** Any release may change each of its items.
//!
//! It knows no transport. The `check` of a request returns the arguments for the library, and a response is made from
//! the library's result. With the feature `openapi`, the types have schemas. Their comments, and those of their fields,
//! are then the text of `docs/openapi.json`.

mod acquire;
mod code;
mod extend;
mod fields;
mod held;
mod holders;
mod job;
mod list;
mod millis;
mod release;
mod revoke;
mod status;

pub use acquire::{AcquireConfig, AcquireRequest, AcquireResponse};
pub use code::{Code, free_in};
pub use extend::{ExtendRequest, ExtendResponse, extend};
pub use fields::{Invalid, MAX_KEY_BYTES, check_length};
pub use held::{Held, receipt};
pub use holders::{Leftover, ListedHolder};
pub use job::{Ending, LastRun, RunEnd};
pub use list::{ListRequest, ListResponse, ListedLock};
pub use millis::{millis, millis_up};
pub use release::{ReleaseRequest, ReleaseResponse};
pub use revoke::{HAS_ENDED, NOT_HELD, RevokeRequest, RevokeResponse, check_acquisition};
pub use status::{PermitHolder, StatusRequest, StatusResponse};
