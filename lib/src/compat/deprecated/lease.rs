//! Old names of the lease module.

use crate::lease::memory::MemoryBackend;
use crate::lease::redlock::RedlockBackend;
use crate::lease::{AcquireResult, Backend, ManagedLease};

/// The old name of [`ManagedLease`].
#[deprecated(note = "use `ManagedLease`")]
#[doc(hidden)]
pub type Keeper<B> = ManagedLease<B>;

/// The old name of [`AcquireResult`].
#[deprecated(note = "use `AcquireResult`")]
#[doc(hidden)]
pub type Answer<H> = AcquireResult<H>;

/// Identifies a term of a lease in memory.
#[deprecated(note = "use `<MemoryBackend as Backend>::Hold`")]
#[doc(hidden)]
pub type MemoryHold = <MemoryBackend as Backend>::Hold;

/// Identifies a term of a lease on Redis nodes.
#[deprecated(note = "use `<RedlockBackend as Backend>::Hold`")]
#[doc(hidden)]
pub type RedlockHold = <RedlockBackend as Backend>::Hold;

/// Identifies a term of a lease in Kubernetes.
#[cfg(feature = "kubernetes-unversioned")]
#[deprecated(note = "use `<KubernetesBackend as Backend>::Hold`")]
#[doc(hidden)]
pub type KubernetesHold = <crate::lease::kubernetes::KubernetesBackend as Backend>::Hold;
