//! The step of a single node from format 3 to format 4, which running clients follow.
//!
//! It is a new version of the settings, so clients that have seen it restore it after a loss of data.
//!
//! Invariant: the node keeps the old discovery time until no client of format 3 counts any server.

use crate::cluster::Cluster;
use crate::core::members::marker::stored::Marked;
use crate::core::members::settings::ClusterSettings;
use crate::core::vote::{Fault, FaultKind};

impl Cluster {
    pub(in crate::cluster) async fn upgrade_format_3(&self) -> Result<(), Fault> {
        let settings = |markers: &[Option<Marked>]| {
            let marked = markers.first()?.as_ref()?;
            Some((marked.recovery()?.settings.clone(), marked.time))
        };
        self.members().await;
        let mut markers = self.maintenance.round().await;
        if let Some((old, now)) = settings(&markers).filter(|(old, _)| old.format() == 3) {
            let new = ClusterSettings { version: old.version + 1, ..old.clone() };
            let new = new.after(&old, now).in_format_4();
            self.maintenance.change(&mut markers, |all, node| all.announcement(node, &new)).await;
        }
        if settings(&markers).is_some_and(|(new, _)| new.format() == 4) {
            return Ok(());
        }
        let why = "it has stopped answering or lost data, or clients can't use it";
        Err(Fault::maybe_executed(FaultKind::Unsuitable, why))
    }
}
