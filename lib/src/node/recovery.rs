//! The requests to a node that are not operations on locks: changes of the marker, the steps of a rebuild, and the
//! reads of a list.
//!
//! Their content is private, so that the format can change. A node that wraps another one passes them on.

use std::sync::Arc;
use std::time::Duration;

use super::{Node, within};
use crate::clock::Moment;
use crate::names::Resource;
use crate::protocol::healing::rebuild::{EndedShare, StoredLock};
use crate::protocol::locks::inspect::Seen;
use crate::protocol::members::marker::Marked;
use crate::protocol::members::marker::change::Change;
use crate::protocol::token::FencingToken;
use crate::protocol::vote::{Fault, FaultKind};

/// A request for [`Node::recover`].
#[derive(Clone, Debug)]
pub struct RecoveryRequest {
    pub(crate) request: RecoveryOp,
    /// The run of the server that it is for, if it must not reach another one.
    run_id: Option<Arc<str>>,
}

impl RecoveryRequest {
    /// The request, unless it is for another server than the one with this run id.
    pub(crate) fn for_server(self, run_id: &str) -> Result<RecoveryOp, Fault> {
        if self.run_id.is_some_and(|wanted| *wanted != *run_id) {
            return Err(Fault::unsent(FaultKind::Disconnected, "another server answers now"));
        }
        Ok(self.request)
    }
}

// These methods let the simulation look into a request, and change it. They are no part of the public API.
#[cfg(feature = "test-util")]
impl RecoveryRequest {
    /// Whether it only reads the marker, or confirms the server.
    pub fn is_routine(&self) -> bool {
        matches!(&self.request, RecoveryOp::Confirm(_))
            || matches!(&self.request, RecoveryOp::Mark(change) if *change == Change::READ)
    }

    /// Whether it asks if the node's address leads to this server.
    pub const fn is_look_up(&self) -> bool {
        matches!(self.request, RecoveryOp::LookUp)
    }

    /// Whether it is the last step of a rebuild.
    pub const fn ends_rebuild(&self) -> bool {
        matches!(self.request, RecoveryOp::Mark(Change::Finish { .. }))
    }

    /// The locks that it copies to a node.
    pub fn copies(&self) -> Vec<Resource> {
        let RecoveryOp::Store { locks, .. } = &self.request else { return Vec::new() };
        locks.iter().filter(|(_, lock)| lock.is_some()).map(|(name, _)| name.clone()).collect()
    }

    /// Removes the locks that it copies to a node.
    pub fn drop_copies(&mut self) {
        if let RecoveryOp::Store { locks, .. } = &mut self.request {
            locks.retain(|(_, lock)| lock.is_none());
        }
    }
}

/// The reply of [`Node::recover`].
#[derive(Debug)]
pub struct RecoveryReply(pub(crate) Response);

#[derive(Clone, Debug)]
#[cfg_attr(
    test,
    derive(strum::EnumDiscriminants),
    strum_discriminants(derive(strum::VariantArray))
)]
pub(crate) enum RecoveryOp {
    Mark(Change),
    /// Lists the next held locks. The cursor is zero for the first ones.
    Scan(u64),
    /// Reads locks. A node may answer only for the first ones, so that its other clients need not wait.
    Read(Arc<[Resource]>),
    /// Like `Scan`, for the keys that begin with `start`.
    Find {
        start: String,
        cursor: u64,
    },
    /// Returns those of the locks that the node does not have.
    Lacking(Arc<[Resource]>),
    /// Lets the lock of a revoked owner last for this time at most.
    Shorten {
        lock: Resource,
        owner: String,
        most: Duration,
    },
    /// Reads the holders and the waiters of locks, or of the first ones like `Read`.
    Survey(Arc<[Resource]>),
    Store {
        claim: u64,
        locks: Vec<(Resource, Option<StoredLock>)>,
    },
    /// Deletes entries of shared locks, or some of their permits.
    DeleteShares {
        claim: u64,
        ended: Vec<(Resource, Vec<EndedShare>)>,
    },
    /// Reads the highest token of any lock that is not above this one.
    HighestToken(FencingToken),
    /// Checks now that the node's address leads to this server.
    LookUp,
    /// Records that all other nodes confirmed this server at that time.
    Confirm(Moment),
}

#[derive(Debug)]
pub(crate) enum Response {
    /// The node has no answer to this request.
    Unsupported,
    Marked(Box<Marked>),
    /// The next cursor is zero at the end.
    Page {
        names: Vec<Resource>,
        next: u64,
    },
    Locks(Vec<Option<StoredLock>>),
    Surveyed(Vec<Seen>),
    Token(FencingToken),
    Done(bool),
}

/// Sends these requests to one node, each with a timeout.
#[derive(Clone, Copy)]
pub(crate) struct RecoveryClient<'a> {
    pub(crate) node: &'a dyn Node,
    pub(crate) timeout: Duration,
    /// The run of the server that all requests are for; `None` for any server.
    pub(crate) run_id: Option<&'a Arc<str>>,
}

impl RecoveryClient<'_> {
    pub(super) async fn send(self, request: RecoveryOp) -> Result<Response, Fault> {
        let request = RecoveryRequest { request, run_id: self.run_id.cloned() };
        Ok(within(self.timeout, self.node.recover(request)).await?.0)
    }

    /// Reads or changes the marker.
    pub(crate) async fn mark(self, change: Change) -> Result<Marked, Fault> {
        match self.send(RecoveryOp::Mark(change)).await? {
            Response::Marked(marked) => Ok(*marked),
            _ => Err(unsupported()),
        }
    }

    /// The names of some held locks, and the next cursor unless these are the last.
    pub(crate) async fn scan(self, cursor: u64) -> Result<(Vec<Resource>, Option<u64>), Fault> {
        self.page(RecoveryOp::Scan(cursor)).await
    }

    /// Like [`RecoveryClient::scan`], for the keys that begin with `start`.
    pub(crate) async fn find(
        self,
        start: &str,
        cursor: u64,
    ) -> Result<(Vec<Resource>, Option<u64>), Fault> {
        self.page(RecoveryOp::Find { start: start.to_owned(), cursor }).await
    }

    /// Those of the locks that the node does not have.
    pub(crate) async fn lacking(self, names: &Arc<[Resource]>) -> Result<Vec<Resource>, Fault> {
        Ok(self.page(RecoveryOp::Lacking(Arc::clone(names))).await?.0)
    }

    /// Returns whether the owner's lock now lasts for `most` at most. Only a revoked one is shortened.
    pub(crate) async fn shorten(self, lock: &Resource, owner: &str, most: Duration) -> bool {
        let request = RecoveryOp::Shorten { lock: lock.clone(), owner: owner.to_owned(), most };
        matches!(self.send(request).await, Ok(Response::Done(true)))
    }

    pub(crate) async fn survey(self, names: &[Resource]) -> Result<Vec<Seen>, Fault> {
        let mut all = Vec::with_capacity(names.len());
        while let rest @ [_, ..] = &names[all.len()..] {
            let response = self.send(RecoveryOp::Survey(rest.into())).await?;
            let Response::Surveyed(locks) = response else { return Err(unsupported()) };
            all.extend(some_of(rest, locks)?);
        }
        Ok(all)
    }

    async fn page(self, request: RecoveryOp) -> Result<(Vec<Resource>, Option<u64>), Fault> {
        match self.send(request).await? {
            Response::Page { names, next } => Ok((names, (next != 0).then_some(next))),
            _ => Err(unsupported()),
        }
    }

    /// Reads all of these locks. Each part has its own timeout.
    pub(crate) async fn read(self, names: &[Resource]) -> Result<Vec<Option<StoredLock>>, Fault> {
        let mut all = self.read_first(names).await?;
        while let rest @ [_, ..] = &names[all.len()..] {
            all.extend(self.read_first(rest).await?);
        }
        Ok(all)
    }

    /// Reads as many of these locks as suit one request, from the first on.
    pub(crate) async fn read_first(
        self,
        names: &[Resource],
    ) -> Result<Vec<Option<StoredLock>>, Fault> {
        match self.send(RecoveryOp::Read(names.into())).await? {
            Response::Locks(locks) => some_of(names, locks),
            _ => Err(unsupported()),
        }
    }

    /// Writes or deletes locks. Returns `false` if this claim does not rebuild the node any more.
    pub(crate) async fn store(
        self,
        claim: u64,
        locks: Vec<(Resource, Option<StoredLock>)>,
    ) -> Result<bool, Fault> {
        Ok(matches!(self.send(RecoveryOp::Store { claim, locks }).await?, Response::Done(true)))
    }

    /// Deletes entries of shared locks, like [`Self::store`].
    pub(crate) async fn delete_shares(
        self,
        claim: u64,
        ended: Vec<(Resource, Vec<EndedShare>)>,
    ) -> Result<bool, Fault> {
        Ok(matches!(
            self.send(RecoveryOp::DeleteShares { claim, ended }).await?,
            Response::Done(true)
        ))
    }

    pub(crate) async fn highest_token(self, up_to: FencingToken) -> Result<FencingToken, Fault> {
        match self.send(RecoveryOp::HighestToken(up_to)).await? {
            Response::Token(token) => Ok(token),
            _ => Err(unsupported()),
        }
    }

    /// Whether the node's address leads to the server now.
    pub(crate) async fn look_up(self) -> bool {
        matches!(self.send(RecoveryOp::LookUp).await, Ok(Response::Done(true)))
    }

    /// Records that all other nodes confirmed the server at that time.
    pub(crate) async fn confirm(self, at: Moment) {
        // A node that fails here is not confirmed, which is safe.
        let _ = self.send(RecoveryOp::Confirm(at)).await;
    }
}

/// Checks that there are answers for some of these names, from the first on. Fails if there is none, because the caller
/// would never finish.
fn some_of<T>(names: &[Resource], answers: Vec<T>) -> Result<Vec<T>, Fault> {
    let is_part = (names.len().min(1)..=names.len()).contains(&answers.len());
    is_part.then_some(answers).ok_or_else(unsupported)
}

fn unsupported() -> Fault {
    Fault::unsent(
        FaultKind::Unsuitable,
        "this implementation of `Node` does not answer such a request",
    )
}
