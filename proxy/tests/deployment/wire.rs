//! One link, with its own delay and its own faults. Times are in microseconds.

use std::ops::Range;
use std::sync::Arc;

use everlock_testkit::Dice;
use everlock_testkit::simulated::Arrival;
use parking_lot::Mutex;
use tokio::sync::mpsc;

use crate::notes::Notes;
use crate::process::Process;

/// A lossy link loses one of this many messages.
const LOSES_ONE_IN: u64 = 5;

/// What can happen to a link.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Trouble {
    /// Its messages arrive only at the end.
    Delay,
    /// It loses its messages, which resets their connections.
    Cut,
    /// The same for some of its messages.
    Loss,
    /// The requests on its present connections arrive only at the end. New connections work.
    Stuck,
    /// It loses the messages of these directions without notice. Their connections stay half open.
    Silence { requests: bool, replies: bool },
}

#[derive(Debug)]
pub(crate) struct Wire {
    /// One way.
    pub(crate) delay: u64,
    troubles: Mutex<Vec<(Trouble, Range<u64>)>>,
    notes: Arc<Notes>,
}

impl Wire {
    pub(crate) fn new(delay: u64, notes: &Arc<Notes>) -> Arc<Self> {
        Arc::new(Self { delay, troubles: Mutex::default(), notes: Arc::clone(notes) })
    }

    /// Has this trouble from now on.
    pub(crate) fn suffer(&self, trouble: Trouble, until: u64) {
        self.troubles.lock().push((trouble, self.notes.now()..until));
    }
}

/// The way of a connection: its own link, and the link between the zones of its two ends.
#[derive(Clone)]
pub(crate) struct Path(pub(crate) [Arc<Wire>; 2]);

impl Path {
    /// One way.
    pub(crate) fn delay(&self) -> u64 {
        self.0.iter().map(|wire| wire.delay).sum()
    }

    fn notes(&self) -> &Notes {
        &self.0[0].notes
    }

    /// When the last such trouble ends, or 0. `is_it` also gets the time at which a trouble began.
    fn end_of(&self, is_it: impl Fn(Trouble, u64) -> bool) -> u64 {
        let end = |wire: &Arc<Wire>| {
            let troubles = wire.troubles.lock();
            let chosen = troubles.iter().filter(|(trouble, time)| is_it(*trouble, time.start));
            chosen.map(|(_, time)| time.end).max()
        };
        self.0.iter().filter_map(end).max().unwrap_or(0)
    }

    async fn outwait(&self, name: &'static str, is_it: impl Fn(Trouble, u64) -> bool) {
        if self.end_of(&is_it) > self.notes().now() {
            self.notes().count(name);
            self.notes().wait_until(|| self.end_of(&is_it)).await;
        }
    }

    /// Waits for the arrival of a message that leaves at this time. Returns `false` if it is lost.
    pub(crate) async fn carries(&self, leaves: u64) -> bool {
        self.notes().wait_until(|| leaves + self.delay()).await;
        self.outwait("message delayed", |it, _| it == Trouble::Delay).await;
        let meets = |trouble| self.end_of(|it, _| it == trouble) > leaves;
        if meets(Trouble::Cut) {
            self.notes().count("message lost");
        } else if meets(Trouble::Loss) && Dice::new(leaves).one_in(LOSES_ONE_IN) {
            self.notes().count("single message lost");
        } else {
            return true;
        }
        false
    }

    /// Waits for the round trip that opens a connection. Returns `false` if that fails.
    pub(crate) async fn connects(&self) -> bool {
        self.outwait("connection delayed", |it, _| matches!(it, Trouble::Silence { .. })).await;
        self.carries(self.notes().now() + self.delay()).await
    }
}

/// One direction of a connection to a server. Its messages arrive in the order in which they were sent.
pub(crate) struct Lane(mpsc::UnboundedSender<(u64, Arrival)>);

impl Lane {
    /// A lane to a `client`, whose messages wait while that stalls. With `None`, it leads to the server.
    pub(crate) fn new(path: Path, client: Option<Arc<Process>>) -> Self {
        let (lane, mut messages) = mpsc::unbounded_channel::<(u64, Arrival)>();
        let (opened, has_replies) = (path.notes().now(), client.is_some());
        let is_stuck = move |trouble, began| trouble == Trouble::Stuck && opened <= began;
        let is_silent = move |trouble, _| match trouble {
            Trouble::Silence { replies, .. } if has_replies => replies,
            Trouble::Silence { requests, .. } => requests,
            _ => false,
        };
        tokio::spawn(async move {
            while let Some((leaves, arrival)) = messages.recv().await {
                let arrives = path.carries(leaves).await;
                if path.end_of(is_silent) > leaves {
                    return path.notes().count("half-open connection");
                }
                match &client {
                    Some(process) => path.notes().wait_until(|| process.time()).await,
                    None => path.outwait("stuck connection", is_stuck).await,
                }
                arrival(arrives);
            }
        });
        Self(lane)
    }

    pub(crate) fn send(&self, leaves: u64, arrival: Arrival) {
        // This fails if the lane has fallen silent, or the run has ended.
        let _ = self.0.send((leaves, arrival));
    }
}
