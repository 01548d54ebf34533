//! The questions of a client's first check. They go with the first write of the connection, which saves a short command
//! two round trips. None of them changes anything on the server.

use redis::{Pipeline, Value};

use super::commands::{lacking_in, try_commands};
use super::sign::{ask_for_sign, shows_sign};
use crate::config::scope::Sign;
use crate::node::redis::codec::keys::Keys;
use crate::node::redis::connect::connection::{
    Connection, Facts, FirstAnswers, Sections, ask_for_settings,
};
use crate::node::redis::marker::{self, FoundMarker, ask_for_marker};
use crate::protocol::vote::Fault;

/// The problem if the server lacks a command, its marker, and whether it has the sign of API keys.
pub(super) type Findings = (Option<String>, Result<FoundMarker, Fault>, bool);

/// Three commands each to try the commands, for the settings, and for the marker. The question for a `sign` follows.
pub(crate) fn questions(keys: &Keys, sign: Option<&Sign>) -> Pipeline {
    let mut write = try_commands(keys);
    ask_for_settings(&mut write);
    ask_for_marker(&mut write, keys);
    write.cmd("INFO");
    if let Some(sign) = sign {
        ask_for_sign(&mut write, keys, sign);
    }
    write
}

/// Reads the answers to the [`questions`].
pub(super) async fn read(
    connection: &Connection,
    answers: FirstAnswers,
) -> Result<(Facts, Findings), Fault> {
    let FirstAnswers { values, times: times @ [asked_at, _] } = answers;
    let mut values = values.into_iter();
    let [tried, settings, marker] = [(); 3].map(|()| values.by_ref().take(3).collect::<Vec<_>>());
    let (info, sections) = (marker.last().cloned(), Sections::All { asked_at });
    let facts = connection.facts_in(info.unwrap_or(Value::Nil), settings.into_iter(), asked_at)?;
    let findings = (
        lacking_in(tried, &facts.server),
        marker::in_answers(connection, marker, sections, times),
        shows_sign(values.next().as_ref()),
    );
    *connection.known.facts.lock().await = Some(facts.clone());
    Ok((facts, findings))
}
