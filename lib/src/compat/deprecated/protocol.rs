//! Old names of the protocol module.

use crate::protocol::{HoldOutcome, NodeState};

/// The old name of [`HoldOutcome`], for releases.
#[deprecated(note = "use `HoldOutcome`")]
#[doc(hidden)]
pub type ReleaseOutcome = HoldOutcome;

/// The old name of [`HoldOutcome`], for extensions.
#[deprecated(note = "use `HoldOutcome`")]
#[doc(hidden)]
pub type ExtendOutcome = HoldOutcome;

#[allow(non_upper_case_globals, reason = "the constants replace variants, also in patterns")]
impl HoldOutcome {
    #[deprecated(note = "use `Done`")]
    #[doc(hidden)]
    pub const Released: Self = Self::Done;

    #[deprecated(note = "use `Done`")]
    #[doc(hidden)]
    pub const Extended: Self = Self::Done;
}

/// The old name of [`NodeState`].
#[deprecated(note = "use `NodeState`")]
#[doc(hidden)]
pub type Register = NodeState;
