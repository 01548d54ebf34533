//! Configurations that several tests share.

use everlock::testing::explored::Kind::{Reader, Whole};

use crate::together::Request::{
    self, Downgrade, Extend, Read, Refused, Release, ReleaseByName, Renew, Upgrade, Write,
};
use crate::{locks, rebuild, settings, together};

/// The owner releases its lock, and acquires it again.
pub fn again(config: &mut together::Config) {
    config.script = &[
        &[Write],
        &[Extend, Release, ReleaseByName],
        &[Release, ReleaseByName, Write],
        &[Write, Extend],
    ];
    config.late = 5;
}

/// The same with a renewal that names its step.
pub fn renewed(config: &mut together::Config) {
    config.script = &[&[Write], &[Renew, Write], &[Release, Renew], &[Write]];
    config.late = 4;
}

/// The same with a release that is repeated.
pub fn released_twice(config: &mut together::Config) {
    config.script = &[&[Write], &[Extend], &[Release], &[Release], &[Write]];
    config.late = 6;
}

/// The owner's next request is refused while its release is under way.
pub fn refused(config: &mut together::Config) {
    config.script = &[&[Write], &[Release], &[Refused]];
    (config.late, config.rebuilds) = (4, 1);
}

/// Nodes are rebuilt while the owner repeats, extends and releases its lock.
pub fn rebuilds(config: &mut together::Config) {
    config.script = &[&[Write], &[Write, Extend, Release], &[Release]];
    (config.late, config.rebuilds) = (3, 2);
}

/// All nodes may be rebuilt during one attempt.
pub fn one_attempt(config: &mut together::Config) {
    config.script = &[&[Write]];
    (config.late, config.rebuilds) = (6, 3);
}

/// Proxies copy the lock, and delete leftovers.
pub fn copied(config: &mut together::Config) {
    config.script = &[&[Write], &[Extend, Release], &[Write, Release]];
    (config.late, config.rebuilds, config.copies, config.sweeps) = (2, 1, true, true);
}

/// A rival deletes the owner's values.
pub fn beside_a_rival(config: &mut together::Config) {
    config.script = &[&[Write], &[Write, Extend, Release]];
    (config.late, config.rebuilds, config.rival) = (2, 1, &[Whole]);
}

/// A reader upgrades, and then downgrades or releases.
pub fn conversions(config: &mut together::Config) {
    config.script = &[&[Read], &[Upgrade], &[Downgrade, Release]];
    (config.late, config.rebuilds) = (5, 1);
}

/// A rival reads while a writer repeats its downgrade.
pub fn downgrades(config: &mut together::Config) {
    config.script = &[&[Write], &[Downgrade], &[Downgrade, Release]];
    (config.late, config.rebuilds, config.rival) = (4, 0, &[Reader]);
}

/// Eight requests of any kind, with all faults.
pub fn all_together() -> together::Config {
    const ANY: &[Request] =
        &[Write, Read, Refused, Extend, Renew, Upgrade, Downgrade, Release, ReleaseByName];
    let mut config = together::Config::default();
    (config.script, config.late) = (&[ANY; 8], 16);
    (config.rebuilds, config.copies, config.sweeps) = (3, true, true);
    config.rival = &[Whole, Reader];
    config
}

/// The first client stores copies of its lock.
pub const fn copies(config: &mut locks::Config) {
    config.copies = true;
    config.whole_writes = true;
}

/// One request with copies, a release by another process, and a loss of data.
pub const fn copies_with_a_loss(config: &mut locks::Config) {
    copies(config);
    other_process(config);
    config.lost_data = true;
}

/// One command lowers the maximum lease and the wait.
pub const fn lower(config: &mut settings::Config) {
    config.first = settings::LONG;
    config.changes = &[settings::SHORT];
}

/// Three rebuilds in turn, with all requests and faults.
pub fn everything(nodes: usize) -> rebuild::Config {
    rebuild::Config {
        nodes,
        replaced: &[0, 1, 2],
        attempts: [2, 2],
        extends: true,
        copies: true,
        slow_clock: false,
        claims: 2,
        lost_copies: true,
        next_owners: true,
        rules: rebuild::Rules::default(),
    }
}

/// Three nodes, without steps between the commands of a write.
pub const fn three_nodes(config: &mut locks::Config) {
    config.nodes = 3;
    config.whole_writes = true;
}

/// Two requests of one owner, and one of another.
pub const fn one_owner(config: &mut locks::Config) {
    config.owners = [0, 0, 1];
    config.attempts = [1; 3];
    config.whole_writes = true;
}

/// One request. Another process releases its lock.
pub const fn other_process(config: &mut locks::Config) {
    config.owners = [0, 0, 1];
    config.attempts = [1, 0, 0];
}
