//! The reasons for which the [specification](super::review) accepts a lock that is lost or left.
//!
//! Invariant: each has a bound in time. It covers neither a loss long after its cause, nor a value that lasts longer than
//! its cause explains.

use std::fmt;

/// Why a promise was not checked for one hold.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[allow(missing_docs, reason = "`Display` describes each")]
pub enum Excuse {
    Stopped,
    NoWay,
    Balancer,
    LateResponse,
    BusyMachine,
    Revoked,
    Promotion,
    NoReceipt,
    Forgotten,
    LostRelease,
    UnansweredRelease,
    UnansweredAcquire,
    ReusedUuid,
    CrossedRelease,
    NotReleased,
    UnknownOwner,
}

impl fmt::Display for Excuse {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Stopped => "lost, since the holder was stopped",
            Self::NoWay => "lost, since all ways to a quorum were closed",
            Self::Balancer => "lost, since the load balancer chose closed ways",
            Self::LateResponse => "lost, since a pause held back the last response",
            Self::BusyMachine => "lost, since the machine had no CPU for the run",
            Self::Revoked => "lost after a revocation",
            Self::Promotion => "lost in a promotion, with a plain URL",
            Self::NoReceipt => "lost with the only node's data, by a client without a receipt",
            Self::Forgotten => "released, converted or revoked while the only node lost its data",
            Self::LostRelease => "left, since the only node lost its release",
            Self::UnansweredRelease => "held after an unanswered release without a step",
            Self::UnansweredAcquire => "left by an unanswered acquire",
            Self::ReusedUuid => "left by a uuid that was used again after an unanswered request",
            Self::CrossedRelease => "left by an extension that crossed its release in a rebuild",
            Self::NotReleased => "left, since it was not released for certain",
            Self::UnknownOwner => "left without a known owner, beside a value that may stay",
        })
    }
}
