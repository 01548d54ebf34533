//! Reads the marker of a node in any format.

use redis::{Pipeline, Value};

use super::{format1, format2};
use crate::node::redis::codec::values;
use crate::node::redis::format;
use crate::node::redis::format::{damaged, format_of, unreadable};
use crate::node::redis::server::Connection;
use crate::protocol::members::marker::Marker;
use crate::protocol::members::marker::stored::StoredMarker;
use crate::protocol::vote::Fault;

/// The content of a node, by its marker.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Stored {
    /// It has no marker.
    Empty,
    /// It has this format, or has not finished the step from it. The marker is translated.
    Marked(u32, Box<Marker>),
    /// It has this format, which is newer than the current one.
    Newer(u32),
}

impl Stored {
    /// The content by a marker that clients can read. A prepared one holds no data, and counts as none.
    pub(super) fn current(stored: StoredMarker) -> Self {
        stored
            .recovery
            .map_or(Self::Empty, |it| Self::Marked(it.settings.format(), Box::new(stored.marker)))
    }

    /// The content by a marker that is a text.
    pub(super) fn of(text: &str) -> Result<Self, Fault> {
        let marked = |format, marker| Self::Marked(format, Box::new(marker));
        let stored = match format_of(text) {
            Some((_, Some(1))) => format1::parse_stopped(text).map(|it| marked(1, it)),
            Some((format, _)) if format > format::FORMAT => Some(Self::Newer(format)),
            Some((2, None)) => format2::parse(text).map(|it| marked(2, it)),
            _ => match format2::parse_unfinished(text) {
                Some(stored) => Some(marked(2, stored.marker)),
                None => StoredMarker::parse(text).map(Self::current),
            },
        };
        stored.ok_or_else(|| format::refusal(text))
    }

    pub(super) async fn read(connection: &mut Connection) -> Result<Self, Fault> {
        let mut read = Pipeline::new();
        read.cmd("GET").arg(connection.keys.marker());
        match connection.send(&read).await?.pop().ok_or_else(unreadable)? {
            Value::Nil => Ok(Self::Empty),
            // Nodes of format 1 have no prefix.
            Value::ServerError(error) if error.code() == "WRONGTYPE" => {
                if !connection.keys.prefix().is_empty() {
                    return Err(damaged());
                }
                match format1::read(connection).await? {
                    Some(marker) => Ok(Self::Marked(1, Box::new(marker))),
                    // Another upgrade has replaced the marker since.
                    None => Box::pin(Self::read(connection)).await,
                }
            }
            Value::ServerError(error) => Err(error.into()),
            marker => Self::of(values::text(&marker).ok_or_else(damaged)?),
        }
    }
}
