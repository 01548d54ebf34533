//! Turns the warnings of `tracing` into sentences.

use std::collections::HashMap;
use std::fmt::Debug;

use tracing::field::{Field, Visit};
use tracing::span::{Attributes, Id, Record};
use tracing::{Dispatch, Event, Level, Metadata, Subscriber};

/// A subscriber that calls `write` with each warning. That must not block.
pub fn warnings_to(write: impl Fn(String) + Send + Sync + 'static) -> Dispatch {
    Dispatch::new(Sentences(write))
}

struct Sentences<F>(F);

impl<F: Fn(String) + 'static> Subscriber for Sentences<F> {
    fn enabled(&self, metadata: &Metadata<'_>) -> bool {
        metadata.is_event() && *metadata.level() <= Level::WARN
    }

    fn event(&self, event: &Event<'_>) {
        let mut fields = Fields::default();
        event.record(&mut fields);
        self.0(fields.sentence());
    }

    // No span is enabled.
    fn new_span(&self, _: &Attributes<'_>) -> Id {
        Id::from_u64(1)
    }
    fn record(&self, _: &Id, _: &Record<'_>) {}
    fn record_follows_from(&self, _: &Id, _: &Id) {}
    fn enter(&self, _: &Id) {}
    fn exit(&self, _: &Id) {}
}

/// The fields of one warning of `observe/tracing.rs`, or of a binding.
#[derive(Default)]
struct Fields(HashMap<&'static str, String>);

impl Visit for Fields {
    fn record_str(&mut self, field: &Field, value: &str) {
        self.0.insert(field.name(), value.to_owned());
    }

    fn record_debug(&mut self, field: &Field, value: &dyn Debug) {
        self.0.insert(field.name(), format!("{value:?}"));
    }
}

impl Fields {
    fn get(&self, name: &str) -> &str {
        self.0.get(name).map_or("", String::as_str)
    }

    fn sentence(&self) -> String {
        let (message, server) = (self.get("message"), format!("Redis at {}", self.get("node")));
        let (held, why) = (rounded(self.get("held")), self.why());
        match message {
            "lock lost" => format!("the lock {} is lost after {held}{why}", self.get("lock")),
            "revoking a lock" => format!(
                "this client revokes the acquisition {}, which has had its lock for {held}",
                self.get("acquisition")
            ),
            "node is down" => format!("{server} is down{why}"),
            "rebuild failed" => {
                format!("the rebuild of {server} has failed{why}, and is tried again")
            }
            "clean-up given up" => format!(
                "a clean-up on {server} was given up{why}, so what it has left there must expire"
            ),
            _ if self.get("node").is_empty() => message.to_owned(),
            _ => match message.split_once(", because Redis ") {
                Some((effect, cause)) => format!("{effect}, because {server} {cause}{why}"),
                None => format!("{server}: {message}"),
            },
        }
    }

    /// The end of the sentence that gives the cause, if there is one.
    fn why(&self) -> String {
        match (self.get("reason"), self.get("cause"), self.get("fault")) {
            ("Expired", ..) => ": it has expired before it was renewed".to_owned(),
            ("Gone", ..) => ": it is gone from the servers, or was revoked".to_owned(),
            ("HeldTooLong", ..) => ": it was held for its maximum time".to_owned(),
            (_, "", "") => String::new(),
            // A fault is either explained, or only the name of its kind.
            (_, "", fault) if fault.contains(' ') => format!(": it {fault}"),
            (_, "", kind) => format!(" ({})", kind.replace('_', " ")),
            (_, cause, _) => format!(": {cause}"),
        }
    }
}

/// `1.2 s` for the `Debug` output `1.234567s` of a duration.
fn rounded(duration: &str) -> String {
    let (number, unit) = duration.split_at(duration.find(char::is_alphabetic).unwrap_or_default());
    number.parse::<f64>().map_or_else(|_| duration.to_owned(), |it| format!("{it:.1} {unit}"))
}
