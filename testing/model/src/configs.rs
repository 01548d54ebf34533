//! Named configurations of the models.

use stateright::Checker as _;

use crate::run::{Explorable, explore};
use crate::shares::Kind::{self, Permit, Writer};
use everlock::explored::current::Kind::{Reader, Whole};

use crate::together::Request::{
    self, Downgrade, Extend, Read, Refused, Release, ReleaseByName, Renew, Upgrade, Write,
};
use crate::walk::{Walkable, walk};
use crate::{
    evictions, generations, locks, permits, rebuild, refills, revocations, settings, share_tokens,
    shares, stale, strays, tickets, together, tokens,
};

/// A configuration of one of the models.
pub struct Named {
    /// Its name.
    pub name: &'static str,
    /// Whether every full test run explores it.
    pub short: bool,
    /// Explores all states, or random walks. Panics if a promise is broken, or if an expected event never occurs.
    pub explore: Box<dyn FnOnce()>,
}

const SHORT: bool = true;
const LONG: bool = false;

/// All of them.
pub fn all() -> Vec<Named> {
    [
        of_all_steps(),
        of_fixed_servers(),
        of_shared_locks(),
        of_copies(),
        of_new_servers(),
        of_settings(),
    ]
    .into_iter()
    .flatten()
    .collect()
}

fn of_all_steps() -> Vec<Named> {
    vec![
        named("together-again", SHORT, again),
        named("together-renewed", SHORT, renewed),
        named("together-released-twice", SHORT, released_twice),
        named("together-refused", SHORT, refused),
        named("together-rebuilds", SHORT, rebuilds),
        named("together-attempt", SHORT, one_attempt),
        named("together-copies", SHORT, copied),
        named("together-rival", SHORT, beside_a_rival),
        named("together-conversions", SHORT, conversions),
        named("together-downgrades", SHORT, downgrades),
        walked("together-walks", SHORT, 5_000, all_together()),
        walked("together-walks-long", LONG, 300_000, all_together()),
    ]
}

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

fn of_fixed_servers() -> Vec<Named> {
    vec![
        named::<locks::Config>("retry", SHORT, |config| {
            config.attempts = [2, 1, 0];
            config.lost_connections = 1;
        }),
        named::<locks::Config>("extend", SHORT, |config| {
            config.extends = [true, false, false];
            config.lost_data = true;
        }),
        named::<locks::Config>("other-process", SHORT, |config| {
            other_process(config);
            config.extends = [true, false, false];
            config.lost_connections = 2;
            config.lost_data = true;
        }),
        named::<locks::Config>("one-owner", SHORT, one_owner),
        named::<crate::minimum::Config>("minimum-short", SHORT, |config| config.minimum = 2),
        named::<crate::minimum::Config>("minimum-long", SHORT, |config| config.minimum = 5),
        named::<locks::Config>("three-nodes", SHORT, three_nodes),
        named::<locks::Config>("three-nodes-extend", LONG, |config| {
            three_nodes(config);
            config.extends = [true, false, false];
        }),
        named::<locks::Config>("faults", LONG, |config| {
            config.extends = [true, false, false];
            config.lost_connections = 1;
            config.lost_data = true;
        }),
        named::<locks::Config>("one-owner-extend", LONG, |config| {
            one_owner(config);
            config.extends = [true, true, false];
        }),
        named::<locks::Config>("one-owner-connections", LONG, |config| {
            one_owner(config);
            config.lost_connections = 1;
        }),
        named::<locks::Config>("three-clients", LONG, |config| {
            config.attempts = [1; 3];
            config.lost_connections = 1;
        }),
        named::<locks::Config>("three-nodes-loss", LONG, |config| {
            three_nodes(config);
            config.lost_data = true;
        }),
        named::<locks::Config>("three-nodes-connections", LONG, |config| {
            three_nodes(config);
            config.extends = [true, false, false];
            config.lost_connections = 1;
        }),
        named::<tokens::Config>("tokens", SHORT, |_| ()),
        named::<tokens::Config>("tokens-again", SHORT, |config| {
            config.proposals = 2;
            config.tokens = 3;
            config.time = 1;
            config.passes_on = true;
        }),
        named::<tokens::Config>("tokens-faults", SHORT, |config| {
            config.tokens = 3;
            config.time = 2;
            config.lost_data = true;
            config.set_back = true;
        }),
        named::<tokens::Config>("tokens-faults-trim", LONG, |config| {
            config.lost_data = true;
            config.set_back = true;
        }),
        named::<tokens::Config>("tokens-three", LONG, |config| {
            config.clients = 3;
            config.tokens = 3;
            config.time = 2;
            config.lost_data = true;
        }),
        named::<tickets::Config>("tickets", SHORT, |_| ()),
        named::<tickets::Config>("tickets-loss", SHORT, |config| {
            config.expiries = 0;
            config.lost_data = true;
        }),
        named::<revocations::Config>("revocations", SHORT, |_| {}),
        named::<refills::Config>("refills", SHORT, |config| config.states_validity = true),
        named::<refills::Config>("refills-without-validity", SHORT, |_| ()),
        named::<settings::lost::Config>("lost-settings", SHORT, |_| ()),
        named::<crate::pauses::Config>("pauses", SHORT, |_| ()),
        named::<stale::Config>("stale-keys", SHORT, |_| ()),
        named::<stale::Config>("overtaken-keys", SHORT, |config| config.by_token = true),
        named::<stale::entries::Config>("stale-entries", SHORT, |_| ()),
        named::<stale::times::Config>("cutoff-times", SHORT, |_| ()),
        named::<strays::Config>("strays", SHORT, |_| ()),
        named::<tickets::Config>("tickets-leaving", LONG, |config| config.leaving = true),
        named::<tickets::Config>("tickets-again", LONG, |config| {
            config.proposals = 2;
            config.tickets = 3;
        }),
        named::<tickets::Config>("tickets-three", LONG, |config| {
            config.waiters = 3;
            config.tickets = 3;
            config.attempts = 0;
            config.expiries = 0;
        }),
    ]
}

fn of_shared_locks() -> Vec<Named> {
    vec![
        named::<permits::Config>("permits-exclusive", SHORT, |config| {
            config.permits = [2, 2, 0];
        }),
        named::<permits::Config>("permits-numbers", SHORT, |config| {
            config.permits = [1, 2, 2];
        }),
        named::<shares::Config>("shares-numbers", SHORT, |config| {
            (config.kinds, config.rebuilds) = ([Permit(1), Permit(2), Permit(2)], true);
        }),
        named::<shares::Config>("shares-upgrade", SHORT, |config| {
            (config.kinds, config.rebuilds) = ([Kind::Upgrade, Permit(2), Permit(2)], true);
        }),
        named::<shares::Config>("shares-downgrade", SHORT, |config| {
            config.kinds = [Writer, Writer, Permit(2)];
            (config.rebuilds, config.downgrades) = (true, true);
        }),
        named::<share_tokens::Config>("share-tokens", SHORT, |_| {}),
        named::<share_tokens::Config>("share-tokens-one-slot", SHORT, |config| {
            (config.same_slot, config.stays_shared) = (true, true);
        }),
    ]
}

fn of_copies() -> Vec<Named> {
    vec![
        named::<locks::Config>("copies", SHORT, |config| {
            copies(config);
            config.extends = [true, false, false];
        }),
        named::<locks::Config>("copies-loss", SHORT, |config| {
            copies_with_a_loss(config);
            config.format_3 = true;
        }),
        named::<locks::Config>("copies-loss-format-2", SHORT, copies_with_a_loss),
        named::<locks::Config>("copies-connection", SHORT, |config| {
            copies(config);
            other_process(config);
            config.lost_connections = 1;
        }),
        named::<locks::Config>("copies-extend-loss", SHORT, |config| {
            copies_with_a_loss(config);
            config.extends = [true, false, false];
            config.format_3 = true;
        }),
        named::<locks::Config>("copies-extend-connection", SHORT, |config| {
            copies(config);
            other_process(config);
            config.extends = [true, false, false];
            config.lost_connections = 1;
        }),
        named::<locks::Config>("copies-three-nodes", SHORT, |config| {
            copies(config);
            other_process(config);
            three_nodes(config);
        }),
        named::<locks::Config>("first-copies", SHORT, |config| {
            copies(config);
            config.first_copies = true;
            config.extends = [true, false, false];
        }),
        named::<locks::Config>("first-copies-three-nodes", SHORT, |config| {
            copies(config);
            other_process(config);
            three_nodes(config);
            config.first_copies = true;
            config.forbidden = Some(locks::Limit::UnfinishedRelease);
        }),
        named::<locks::Config>("copies-one-owner", LONG, |config| {
            copies(config);
            one_owner(config);
        }),
    ]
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

fn of_new_servers() -> Vec<Named> {
    let generations = |nodes, replacements, tokens| generations::Config {
        nodes,
        replacements,
        tokens,
        ..generations::Config::default()
    };
    vec![
        named::<crate::moving::Config>("move-repeated", SHORT, |_| {}),
        named::<crate::moving::Config>("move-rivals", SHORT, |config| config.second_target = 1),
        named("generations", SHORT, |config| *config = generations(3, 3, false)),
        named("generations-tokens", SHORT, |config| *config = generations(3, 3, true)),
        named("generations-four-nodes", SHORT, |config| *config = generations(4, 2, false)),
        named::<crate::reclaims::Config>("reclaims", SHORT, |_| {}),
        named::<crate::reclaims::Config>("reclaims-upgraded", SHORT, |it| it.is_upgraded = true),
        named::<crate::reclaims::Config>("reclaims-unfenced", SHORT, |it| it.is_unfenced = true),
        named::<crate::reclaims::Config>("reclaims-stale", SHORT, |it| {
            (it.is_unfenced, it.stale_for) = (true, Some(crate::reclaims::HALF_WAIT));
        }),
        named::<crate::reclaims::Config>("reclaims-return", SHORT, |it| it.has_one_proxy = true),
        named::<crate::reclaims::values::Config>("reclaims-values", SHORT, |_| {}),
        named("generations-four-servers", LONG, |config| *config = generations(3, 4, false)),
        named("generations-five-nodes", LONG, |config| *config = generations(5, 2, false)),
        walked("generations-walks", SHORT, 5_000, generations(5, 4, false)),
        walked("generations-walks-tokens", SHORT, 5_000, generations(5, 4, true)),
        walked("generations-walks-six-nodes", SHORT, 2_000, generations(6, 4, false)),
        walked("generations-walks-long", LONG, 300_000, generations(5, 5, false)),
        named::<evictions::Config>("evictions", SHORT, |_| ()),
        named::<evictions::Config>("evictions-three", LONG, |config| config.faults = 3),
        named::<rebuild::Config>("rebuild", SHORT, |_| ()),
        named::<rebuild::Config>("rebuild-retry", SHORT, |config| config.attempts = [2, 1]),
        named::<rebuild::Config>("rebuild-extend", SHORT, |config| config.extends = true),
        named::<rebuild::Config>("rebuild-repair", SHORT, |config| config.repairs = true),
        named::<rebuild::Config>("rebuild-slow-clock", SHORT, |config| {
            config.extends = true;
            config.slow_clock = true;
        }),
        named::<rebuild::Config>("rebuild-claims", SHORT, |config| {
            config.claims = 2;
            config.lost_copies = true;
        }),
        named::<rebuild::Config>("rebuild-all", SHORT, |config| config.replaced = &[0, 1, 2]),
        named::<rebuild::Config>("rebuild-again", SHORT, |config| config.replaced = &[0, 1, 0]),
        named::<rebuild::Config>("rebuild-twice-extend", SHORT, |config| {
            config.replaced = &[0, 1];
            config.extends = true;
        }),
        named::<rebuild::Config>("rebuild-heirs", SHORT, |config| {
            config.replaced = &[0, 1];
            config.extends = true;
            config.heirs = true;
        }),
        named::<rebuild::Config>("rebuild-twice-retry", LONG, |config| {
            config.replaced = &[0, 1];
            config.attempts = [2, 1];
        }),
        named::<rebuild::Config>("rebuild-five-nodes", LONG, |config| config.nodes = 5),
        walked("rebuild-walks", SHORT, 10_000, everything(3)),
        walked("rebuild-walks-five-nodes", SHORT, 10_000, everything(5)),
        walked("rebuild-walks-long", LONG, 100_000, everything(5)),
    ]
}

fn of_settings() -> Vec<Named> {
    vec![
        named::<settings::Config>("settings-raise", SHORT, |_| ()),
        named::<settings::Config>("settings-lower", SHORT, lower),
        named::<settings::Config>("settings-twice", SHORT, |config| {
            config.changes = &[settings::LONG, settings::SHORT];
            config.losses = 1;
        }),
        named::<settings::Config>("settings-twice-losses", LONG, |config| {
            config.changes = &[settings::LONG, settings::SHORT];
        }),
        named::<settings::Config>("settings-lower-raise", LONG, |config| {
            config.first = settings::LONG;
            config.changes = &[settings::SHORT, settings::LONG];
        }),
    ]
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
        repairs: true,
        slow_clock: false,
        claims: 2,
        lost_copies: true,
        heirs: true,
        rules: rebuild::Rules::default(),
    }
}

fn walked<M: Walkable>(name: &'static str, short: bool, walks: u64, model: M) -> Named {
    let explore = Box::new(move || walk(&model, walks, None).assert_properties(&model));
    Named { name, short, explore }
}

fn named<M: Default + Explorable>(
    name: &'static str,
    short: bool,
    change: impl FnOnce(&mut M),
) -> Named {
    let mut model = M::default();
    change(&mut model);
    let explore = Box::new(|| explore(model, None).assert_properties());
    Named { name, short, explore }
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
