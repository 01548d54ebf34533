//! Reads and replaces the marker of a node that takes part in a move, which clients refuse.

use std::time::Duration;

use redis::{Pipeline, Value};

use super::Server;
use crate::node::redis::codec::{errors, values};
use crate::node::redis::connect::connection::Sections;
use crate::node::redis::format::{refusal, unreadable};
use crate::node::redis::marker::{ask_for_marker, text};
use crate::node::redis::ops::commands;
use crate::protocol::clocks::Span;
use crate::protocol::members::clock_monitor::ClockSample;
use crate::protocol::members::marker::stored::{Marked, StoredMarker};
use crate::protocol::members::moving::{Stage, Staged};
use crate::protocol::vote::Fault;
use crate::time::{Moment, WallTime};

/// A marker is replaced within this time after it was read, or read again.
const ALLOWANCE: Duration = Duration::from_secs(10);

impl Server {
    /// Reads the marker's text and the server's state, but does not parse the text. The times are those of the request and
    /// the answer.
    pub(crate) async fn marker_text(&mut self) -> Result<(String, Marked, [Moment; 2]), Fault> {
        let (connection, mut read) = (&mut self.0, Pipeline::new());
        ask_for_marker(&mut read, &connection.keys);
        let sent = connection.clock.now();
        let sections = Sections::All { asked_at: sent };
        sections.add_to(&mut read);
        let mut answers = connection.send(&read).await?;
        let received = connection.clock.now();
        let run = connection.run(sections, &mut answers, sent)?;
        let [value, time] = &answers[..] else { return Err(unreadable()) };
        let (text, time) = (text(value)?, values::time(time).ok_or_else(unreadable)?);
        Ok((text, Marked { time, run, stored: None }, [sent, received]))
    }

    pub(crate) async fn staged(&mut self) -> Result<Staged, Fault> {
        let (text, Marked { time, run, .. }, [sent, received]) = self.marker_text().await?;
        let (stage, stored) = match Stage::of(&text) {
            (stage, "") => (stage, None),
            (stage, inner) => {
                (stage, Some(StoredMarker::parse(inner).ok_or_else(|| refusal(inner))?))
            }
        };
        let marked = Marked { time, run, stored };
        let clock = ClockSample::new(marked.to_public(), sent, received);
        Ok(Staged { text, stage, marked, clock, offset: Span::measured(time, sent, received) })
    }

    /// Writes the marker if it is still the one that was `seen`, and reads it again.
    pub(crate) async fn replace(&mut self, seen: &Staged, new: &str) -> Result<Staged, Fault> {
        self.replace_text(&seen.text, new, seen.marked.time.plus(ALLOWANCE)).await?;
        self.staged().await
    }

    /// Writes the marker if it still has the text that was `seen`, and the `latest` time has not passed.
    pub(crate) async fn replace_text(
        &mut self,
        seen: &str,
        new: &str,
        latest: WallTime,
    ) -> Result<(), Fault> {
        let write = commands::mark(&self.0.keys, seen, new, latest);
        match self.0.send_with_scripts(&write).await?.pop() {
            Some(Value::ServerError(error)) => Err(errors::of_answer("EVALSHA", error)),
            _ => Ok(()),
        }
    }
}
