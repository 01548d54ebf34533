//! The configurations that are explored with all rules.

use everlock_model::configs::{
    copies, copies_with_a_loss, everything, lower, one_owner, other_process, three_nodes,
};
use everlock_model::named::{LONG, Named, SHORT, keep_promises, named, walked};
use everlock_model::shares::Kind::{self, Permit, Writer};
use everlock_model::{
    copy_retries, evictions, generations, locks, minimum, moving, pauses, permits, rebuild,
    reclaims, revocations, settings, share_tokens, shares, stale, strays, tickets, tokens,
};

#[test]
fn with_all_rules_every_promise_is_kept() {
    keep_promises(all());
}

fn all() -> Vec<Named> {
    [of_fixed_servers(), of_shared_locks(), of_copies(), of_new_servers(), of_settings()]
        .into_iter()
        .flatten()
        .collect()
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
        named::<minimum::Config>("minimum-short", SHORT, |config| config.minimum = 2),
        named::<minimum::Config>("minimum-long", SHORT, |config| config.minimum = 5),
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
        named::<copy_retries::Config>("copy-retries", SHORT, |it| it.states_validity = true),
        named::<copy_retries::Config>("copy-retries-without-validity", SHORT, |_| ()),
        named::<settings::lost::Config>("lost-settings", SHORT, |_| ()),
        named::<pauses::Config>("pauses", SHORT, |_| ()),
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
        named::<permits::Config>("permits-upgrade", SHORT, |_| {}),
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
        named::<share_tokens::Config>("share-tokens-one-permit", SHORT, |config| {
            (config.same_permit, config.stays_shared) = (true, true);
        }),
    ]
}

fn of_copies() -> Vec<Named> {
    vec![
        named::<locks::Config>("copies", SHORT, |config| {
            copies(config);
            config.extends = [true, false, false];
        }),
        named::<locks::Config>("copies-loss", SHORT, copies_with_a_loss),
        named::<locks::Config>("copies-connection", SHORT, |config| {
            copies(config);
            other_process(config);
            config.lost_connections = 1;
        }),
        named::<locks::Config>("copies-extend-loss", SHORT, |config| {
            copies_with_a_loss(config);
            config.extends = [true, false, false];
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

fn of_new_servers() -> Vec<Named> {
    let generations = |nodes, replacements, tokens| generations::Config {
        nodes,
        replacements,
        tokens,
        ..generations::Config::default()
    };
    vec![
        named::<moving::Config>("move-repeated", SHORT, |_| {}),
        named::<moving::Config>("move-rivals", SHORT, |config| config.second_target = 1),
        named("generations", SHORT, |config| *config = generations(3, 3, false)),
        named("generations-tokens", SHORT, |config| *config = generations(3, 3, true)),
        named("generations-four-nodes", SHORT, |config| *config = generations(4, 2, false)),
        named::<reclaims::Config>("reclaims", SHORT, |_| {}),
        named::<reclaims::Config>("reclaims-upgraded", SHORT, |it| it.is_upgraded = true),
        named::<reclaims::Config>("reclaims-unfenced", SHORT, |it| it.is_unfenced = true),
        named::<reclaims::Config>("reclaims-stale", SHORT, |it| {
            (it.is_unfenced, it.stale_for) = (true, Some(reclaims::HALF_WAIT));
        }),
        named::<reclaims::Config>("reclaims-return", SHORT, |it| it.has_one_proxy = true),
        named::<reclaims::Config>("reclaims-short-pause", SHORT, |it| it.has_short_pause = true),
        named::<reclaims::values::Config>("reclaims-values", SHORT, |_| {}),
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
        named::<rebuild::Config>("rebuild-copy", SHORT, |config| config.copies = true),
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
        named::<rebuild::Config>("rebuild-next-owners", SHORT, |config| {
            config.replaced = &[0, 1];
            config.extends = true;
            config.next_owners = true;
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
