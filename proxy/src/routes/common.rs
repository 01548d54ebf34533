//! The code that several routes use. It depends on no route.

pub(super) mod audit;
pub(crate) mod failure;
pub(crate) mod fingerprint;
pub(super) mod limited;
pub(super) mod linked;
pub(super) mod locks;
pub(super) mod names;
pub(super) mod outage;
pub(crate) mod pause;
