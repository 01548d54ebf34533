//! Reads a node in any format, and converts the data of earlier ones.
//!
//! For a new format, raise [`FORMAT`], give the old one a module like [`format1`], and add it to
//! [`Server::stored`], [`Server::count`] and [`Server::upgrade`].

mod format1;

use redis::Value;

use super::codec::values;
use super::format::{Converted, FORMAT, Server, Stored, damaged, format_of, refusal, unreadable};
use crate::core::members::marker::stored::StoredMarker;
use crate::core::vote::Fault;

impl Server {
    /// Reads the marker in any format.
    pub(crate) async fn stored(&mut self) -> Result<Stored, Fault> {
        let mut read = redis::pipe();
        read.cmd("GET").arg(self.0.keys.marker());
        let answer = self.0.send(&read).await?.pop();
        let (format, marker) = match answer.ok_or_else(unreadable)? {
            Value::Nil => return Ok(Stored::Empty),
            Value::ServerError(error) if error.code() == "WRONGTYPE" => {
                // Nodes of format 1 have no prefix.
                if !self.0.keys.prefix().is_empty() {
                    return Err(damaged());
                }
                return match format1::read(&mut self.0).await? {
                    Some(marker) => Ok(Stored::Marked(1, Box::new(marker))),
                    // Another upgrade has replaced the marker since.
                    None => Box::pin(self.stored()).await,
                };
            }
            Value::ServerError(error) => return Err(error.into()),
            marker => {
                let text = values::text(&marker).ok_or_else(damaged)?;
                match format_of(text).ok_or_else(|| refusal(text))? {
                    (_, Some(1)) => (1, format1::parse_stopped(text)),
                    (format, _) if format > FORMAT => return Ok(Stored::Newer(format)),
                    _ => {
                        return StoredMarker::parse(text)
                            .map(Stored::of)
                            .ok_or_else(|| refusal(text));
                    }
                }
            }
        };
        Ok(Stored::Marked(format, Box::new(marker.ok_or_else(damaged)?)))
    }

    /// Counts what [`Server::upgrade`] would convert, and changes nothing. It fails if the user may not read
    /// all of it.
    pub(crate) async fn count(&mut self, from: u32) -> Result<Converted, Fault> {
        if from < 3 {
            let mut scans = redis::pipe();
            scans.cmd("SCAN").arg(&["0", "COUNT", "1"]);
            scans.cmd("ZSCAN").arg(&[self.0.keys.tokens(), "0", "COUNT", "1"]);
            for answer in self.0.send(&scans).await? {
                answer.extract_error()?;
            }
        }
        match from {
            1 => format1::count(&mut self.0).await,
            _ => Ok(Converted::default()),
        }
    }

    /// Brings a node of this cluster from format 1 to format 2. If the future is dropped, the next
    /// call continues.
    pub(crate) async fn upgrade(&mut self, from: u32, cluster: &str) -> Result<Converted, Fault> {
        let mut converted = Converted::default();
        if from <= 1 {
            converted = format1::upgrade(&mut self.0, cluster).await?;
        }
        Ok(converted)
    }
}
