//! What the console and the commands say about the pause.
//!
//! Invariant: it contains no address of a node, and no name of a lock.

use std::time::Duration;

use everlock::clock::WallTime;
use everlock::internal::Pause;
use everlock::internal::prelude::*;
use everlock::{Error, Redlock};
use everlock_http_api::millis_up;
use serde::Serialize;

/// The pause, for people and for tools.
#[derive(Clone, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct PauseNotice {
    /// Milliseconds until locks are granted again.
    ends_in: u64,
    /// In a Redis Cluster that is paused in part: a text such as `2 of 8`.
    #[serde(skip_serializing_if = "Option::is_none")]
    groups: Option<String>,
    pub(crate) why: String,
    can_renew: bool,
    /// What holders can do.
    pub(crate) holders: &'static str,
}

impl PauseNotice {
    pub(crate) fn of(pause: &Pause) -> Self {
        let cause = pause.cause.map_or_default(|cause| format!(" ({cause})"));
        let holders = match (pause.has_reclaims, pause.forbids_reclaims) {
            (true, false) => "keep their locks by renewing them, and can release them",
            (true, true) => {
                "can't renew their locks after a failover with this URL, as long as an old primary may still grant \
                 them; they may work until their leases end"
            }
            (false, _) => "can't renew their locks; they may work until their leases end",
        };
        let (paused, all) = (pause.paused_groups(), pause.all_groups);
        Self {
            ends_in: millis_up(pause.left),
            groups: (paused < all).then(|| format!("{paused} of {all}")),
            why: format!("a node may have forgotten held locks{cause}"),
            can_renew: pause.has_reclaims && !pause.forbids_reclaims,
            holders,
        }
    }

    /// Such as `new locks are paused for 28 s, until 2027-01-01T04:00:32Z`.
    pub(crate) fn headline(&self, now: WallTime) -> String {
        let seconds = self.ends_in.div_ceil(1_000);
        let now = Duration::from_micros(now.as_micros());
        let end = now + Duration::from_secs(seconds);
        let groups = self.groups.as_ref().map(|groups| format!(" in {groups} groups"));
        let (groups, end) = (groups.unwrap_or_default(), crate::timestamp::at(end));
        format!("new locks are paused{groups} for {seconds} s, until {end:.0}")
    }
}

/// The pause, if a request has failed because of it.
pub(crate) async fn behind(redlock: &Redlock, error: &Error) -> Option<Pause> {
    error.report()?.votes_in()?;
    redlock.current_pause().await
}

/// The message for a list that has failed because of the pause. A part of the locks must not pass for all of them.
pub(crate) async fn of_failed_list(redlock: &Redlock, error: &Error) -> Option<String> {
    let notice = PauseNotice::of(&behind(redlock, error).await?);
    Some(format!(
        "{}: {}. Holders {}. No list is complete until then; `everlock cluster status` shows the known locks",
        notice.headline(redlock.wall_time()),
        notice.why,
        notice.holders
    ))
}
