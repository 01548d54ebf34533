//! The address of one node as one process resolves it, and the connections that the process opens to it.

use std::io::{self, ErrorKind};
use std::net::SocketAddr;
use std::sync::Arc;

use everlock_testkit::simulated::{Answer, Arrival, Request, Route, Server, connect};
use parking_lot::Mutex;
use tokio::io::DuplexStream;

use crate::plan::Message;
use crate::process::Process;
use crate::wire::{Lane, Path, Wire};
use crate::zones::Zones;

/// Traces leave out these commands.
const ROUTINE: [&str; 5] = ["HELLO", "SCRIPT", "INFO", "CONFIG", "TIME"];

pub(crate) struct Address {
    pub(crate) process: Arc<Process>,
    pub(crate) node: usize,
    pub(crate) wire: Arc<Wire>,
    pub(crate) zones: Arc<Zones>,
    /// The server that new connections reach.
    pub(crate) server: Mutex<Arc<Server>>,
    /// Until then, the name can't be resolved. Open connections stay.
    pub(crate) fails_until: Mutex<u64>,
}

impl Address {
    fn path_to(&self, server: &Server) -> Path {
        self.zones.path(&self.wire, self.process.place.zone, server.setup.zone)
    }

    /// In microseconds.
    pub(crate) fn round_trip(&self) -> u64 {
        2 * self.path_to(&self.server.lock()).delay()
    }

    pub(crate) async fn connect(self: Arc<Self>) -> io::Result<(DuplexStream, SocketAddr)> {
        let (process, notes) = (Arc::clone(&self.process), &self.process.notes);
        notes.wait_until(|| process.time()).await;
        if *self.fails_until.lock() > notes.now() {
            notes.count("failed look-up");
            return Err(io::Error::other("failed to lookup address information"));
        }
        let server = Arc::clone(&self.server.lock());
        let path = self.path_to(&server);
        if !path.connects().await {
            return Err(ErrorKind::ConnectionRefused.into());
        }
        let (there, back) = (Lane::new(path.clone(), None), Lane::new(path, Some(process.clone())));
        let logged_in = notes.now() + process.place.login * 1_000;
        let connection = Connection { process, server: Arc::clone(&server), there, back };
        let socket = connect(&server, Arc::new(connection))?;
        notes.wait_until(|| logged_in).await;
        Ok((socket, ([10, 0, 0, server.setup.machine], 6379).into()))
    }
}

struct Connection {
    process: Arc<Process>,
    server: Arc<Server>,
    there: Lane,
    back: Lane,
}

impl Connection {
    /// `None` for a request that changes no lock. The first word of a script's title says what the script does.
    fn kind_of(&self, request: &Request) -> Option<Message> {
        match request[0].as_str() {
            "SET" => request.iter().any(|word| word == "NX").then_some(Message::Acquire),
            "EVALSHA" => match self.server.script_title(&request[1])?.split([' ', ',']).nth(1)? {
                "Acquires" => Some(Message::Acquire),
                "Extends" => Some(Message::Extend),
                "Releases" | "Undoes" => Some(Message::Release),
                _ => None,
            },
            _ => None,
        }
    }

    /// The name in counts, if this is a script call that a run must have.
    fn name_of(&self, words: &[&str]) -> Option<&'static str> {
        let ["EVALSHA", hash, count, rest @ ..] = words else { return None };
        let keys = &rest[..count.parse().ok()?];
        let locks = keys.iter().filter(|key| !key.starts_with("everlock~")).count();
        let title = self.server.script_title(hash)?;
        [
            ("-- Releases different locks", 2, "releases in one call"),
            ("-- Extends the leases of different locks", 2, "renewals in one call"),
            ("-- Writes or deletes locks during a rebuild", 1, "rebuild with a lock"),
        ]
        .into_iter()
        .find_map(|(start, least, name)| {
            (locks >= least && title.starts_with(start)).then_some(name)
        })
    }
}

impl Route for Connection {
    fn to_server(&self, requests: &[Request], arrival: Arrival) {
        let message = requests.iter().find_map(|it| self.kind_of(it)).unwrap_or(Message::Other);
        self.there.send(self.process.sends(message), arrival);
    }

    fn to_client(&self, arrival: Arrival) {
        self.back.send(self.process.notes.now(), arrival);
    }

    fn executed(&self, words: &[&str], answer: &Answer) {
        let (notes, Server { setup, number, .. }) = (&self.process.notes, &*self.server);
        if let Some(name) = self.name_of(words) {
            notes.count(name);
        }
        if notes.is_traced && !ROUTINE.contains(&words[0]) {
            let command = match self.server.script_title(words.get(1).unwrap_or(&"")) {
                Some(title) => format!("[{:.24}] {}", &title[3..], words[3..].join(" ")),
                None => words.join(" "),
            };
            let (process, name) = (self.process.number, &setup.name);
            notes.say(format_args!(
                "  process {process} > {name}#{number}: {command} => {answer:?}"
            ));
        }
    }
}
