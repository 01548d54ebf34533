//! Acquiring locks.

pub(crate) mod cancellation;
mod doubled_prefix;
mod from_rslock;
pub(crate) mod hasty_callers;
pub(crate) mod min_validity;
pub(crate) mod names;
pub(crate) mod other_clients;
pub(crate) mod overload;
mod scope;
pub(crate) mod several;
