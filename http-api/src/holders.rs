//! The holders and the leftovers of a lock, as responses show them.
//!
//! Invariant: of a holder's uuid, they contain only the note.

use serde::{Deserialize, Serialize};

use crate::millis::{millis, millis_up};

/// A holder of a lock.
#[derive(Clone, Debug, Deserialize, Serialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(rename_all = "camelCase")]
pub struct ListedHolder {
    /// Identifies this acquisition, for a revocation. Null if another Redlock client holds the lock.
    #[cfg_attr(feature = "openapi", schema(required))]
    pub acquisition: Option<String>,
    /// The part of the holder's `uuid` after the first `#`. Null if it has none.
    #[cfg_attr(feature = "openapi", schema(required))]
    pub note: Option<String>,
    /// Milliseconds since the acquisition. Null if another Redlock client holds the lock.
    #[cfg_attr(feature = "openapi", schema(required))]
    pub held_for: Option<u64>,
    /// Milliseconds until its lease ends, unless it is extended. Null if it never ends.
    #[cfg_attr(feature = "openapi", schema(required))]
    pub remaining: Option<u64>,
    /// Whether the acquisition is revoked.
    pub revoked: bool,
}

impl From<everlock::operator::ListedHolder> for ListedHolder {
    fn from(holder: everlock::operator::ListedHolder) -> Self {
        Self {
            acquisition: holder.acquisition.map(|acquisition| acquisition.to_string()),
            note: holder.note,
            held_for: holder.held_for.map(millis),
            remaining: holder.remaining.map(millis_up),
            revoked: holder.is_revoked,
        }
    }
}

/// What some nodes have of a lock, although it is no holder's. They grant the lock to nobody else meanwhile.
#[derive(Clone, Debug, Deserialize, Serialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct Leftover {
    /// `placeholder` if a rebuild has found several owners, or `leftover` for the value of an owner that too few nodes have.
    pub kind: String,
    /// The number of nodes that have it.
    pub nodes: usize,
    /// The acquisition that has left it. Null for a placeholder, and for the key of another Redlock client.
    #[cfg_attr(feature = "openapi", schema(required))]
    pub acquisition: Option<String>,
    /// The part of its owner's `uuid` after the first `#`. Null if it has none.
    #[cfg_attr(feature = "openapi", schema(required))]
    pub note: Option<String>,
    /// Milliseconds until it has expired on all of these nodes. Null if it never does.
    #[cfg_attr(feature = "openapi", schema(required))]
    pub remaining: Option<u64>,
}

impl From<everlock::operator::Leftover> for Leftover {
    fn from(leftover: everlock::operator::Leftover) -> Self {
        Self {
            kind: if leftover.is_placeholder { "placeholder" } else { "leftover" }.to_owned(),
            nodes: leftover.nodes,
            acquisition: leftover.acquisition.map(|acquisition| acquisition.to_string()),
            note: leftover.note,
            remaining: leftover.remaining.map(millis_up),
        }
    }
}
