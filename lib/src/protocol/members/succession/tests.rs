//! Stories of the servers that a client sees, and what it concludes.

use super::{Place, *};
use crate::protocol::members::generation::generation_at;
use crate::protocol::members::marker::{Recovery, StoredMarker};

const NOW: WallTime = WallTime::from_micros(1_000_000_000);
const STALE_TIME: Duration = Duration::from_secs(150);

/// One connection of a client.
struct Meeting {
    marked: Marked,
    way: WayToServer,
    arrival: Arrival,
}

/// The moment of each look-up and answer. The leases of a server may then last for 11 s.
fn moment() -> Moment {
    Moment::from_origin(Duration::from_secs(500))
}

/// From a run id, a promotion, a generation, and `votes`, `waits`, `lost` or `empty`. A number after these is the last
/// one of an IP address that a name has led to. Further words describe the way and the server.
fn server(text: &str) -> Meeting {
    let [id, promotion, own, state, rest @ ..] = &text.split(' ').collect::<Vec<_>>()[..] else {
        panic!("{text}")
    };
    let has = |word| rest.contains(&word);
    let from = match *state {
        "waits" if has("long") => NOW.plus(STALE_TIME),
        "waits" => NOW.plus(Duration::from_secs(5)),
        _ if has("copied") || has("resumed") => NOW,
        _ if has("earlier") => NOW.minus(Duration::from_secs(1)),
        _ => WallTime::default(),
    };
    let (from, phase) = (from.as_micros(), if *state == "lost" { "lost:0" } else { "-" });
    let cluster = if has("foreign") { "other" } else { "id" };
    let marker = format!(
        "4 5 2000 4 {from} - {id} 0 {cluster} 1 - - lost 9000 {phase} 0 {own} {own} 1 {promotion} 1 9000 9000 0 1 0 0 0"
    );
    let mut stored = (*state != "empty").then(|| StoredMarker::parse(&marker).unwrap());
    if let Some(Recovery { settings, generations, .. }) =
        stored.as_mut().and_then(|it| it.recovery.as_mut())
    {
        settings.protected_until =
            if has("long") { NOW.plus(STALE_TIME) } else { WallTime::default() };
        settings.recovery_wait = if has("opt-out") { Duration::ZERO } else { settings.max_lease };
        if has("resumed") || has("earlier") || has("in-time") {
            Arc::make_mut(generations).own = generation_at(NOW);
        }
    }
    let host = rest.iter().find_map(|word| word.parse().ok());
    let fence = match () {
        () if has("fenced") || has("sentinels") => Fence::Certain,
        () if has("few") => Fence::FewSentinels,
        () => Fence::None,
    };
    let way = WayToServer {
        has_fixed_address: host.is_none() && !has("pool"),
        fence,
        has_named_fence: host.is_some() && (has("sentinels") || has("few")),
        replicates: has("replica"),
        stale_time: STALE_TIME,
        trusts_aof: has("aof"),
    };
    let address = host.map(|host| ([10, 0, 0, host], 6379).into());
    let place = Place { address, deployment: has("elsewhere").into() };
    let arrival = Arrival {
        visit: Visit { run_id: (*id).into(), place, found_at: moment(), read_at: moment() },
        started: moment() - Duration::from_secs(if has("standby") { 3 } else { 2 }),
        has_fixed_address: way.has_fixed_address,
        has_earlier_answered: has("beside"),
    };
    let promotion = (*promotion != "-").then(|| (*promotion).into());
    let run = ServerRun { promotion, ..ServerRun::new(id) };
    Meeting { marked: Marked { time: NOW, run, stored }, way, arrival }
}

fn after(story: &str) -> Succession {
    let mut succession = Succession::default();
    for Meeting { marked, way, arrival } in story.split(", ").map(server) {
        succession.arrive(arrival.clone());
        succession.see(&marked, &way);
        succession.admit(&marked, moment());
        succession.leave(arrival.visit, moment());
    }
    succession
}

/// The wait, and whose reclaims count.
fn verdict(story: &str) -> String {
    let (succession, last) = (after(story), server(story.rsplit(", ").next().unwrap()));
    let Some(old) = succession.old_server(&last.way) else { return "short".to_owned() };
    let wait = if old.is_seen { "long" } else { "long if first" };
    let reclaims = match (old.reclaims_after, succession.reclaim_refusal(false)) {
        (None, Some(_)) => "no reclaims",
        (Some(Duration::ZERO), Some(_)) => "reclaims of others",
        (Some(Duration::ZERO), None) => "reclaims",
        (Some(_), None) => "late reclaims",
        (Some(_), Some(_)) => "late reclaims of others",
        other => panic!("{other:?}"),
    };
    format!("{wait}, {reclaims}")
}

#[test]
fn the_wait_is_short_only_if_the_predecessor_has_certainly_stopped() {
    for (story, expected) in [
        ("a - 0 votes 1 fenced, b p 1 waits 2 fenced", "short"),
        ("b - 0 empty 1 fenced", "short"),
        ("a - 0 votes few, b p 1 waits few", "long, late reclaims"),
        ("a - 0 votes, b p 1 waits", "long, no reclaims"),
        ("b p 1 votes, b q 2 waits", "long, no reclaims"),
        ("a - 0 votes 1, b - 0 empty 2", "long, no reclaims"),
        ("a - 0 votes pool, b - 0 empty pool", "long, no reclaims"),
        ("a - 0 votes pool replica, a - 0 empty pool replica", "short"),
        ("b p 1 waits, b p 1 votes, b p 2 waits", "short"),
        ("a - 0 votes 1 replica, b - 0 empty 1", "long, reclaims"),
        ("a - 0 votes 1, b - 0 empty 1", "short"),
        ("a - 0 votes, b - 1 waits", "short"),
        ("b - 0 empty 1", "long if first, reclaims of others"),
        ("b p 1 waits", "long if first, reclaims of others"),
        ("b - 0 empty replica", "long if first, reclaims"),
        ("b - 0 empty", "short"),
    ] {
        assert_eq!(verdict(story), expected, "{story}");
    }
}

#[test]
fn a_doubt_lasts_until_the_node_votes() {
    for (story, expected) in [
        ("a - 0 votes, b p 1 waits, b p 0 empty", "long, no reclaims"),
        ("a - 0 votes, b p 1 waits, c - 2 waits", "long, no reclaims"),
        ("a - 0 votes 1, b - 1 waits 2, c - 0 empty 1", "long, no reclaims"),
        ("a - 0 votes 1, b - 1 waits 2, a - 0 empty 1", "long, no reclaims"),
        ("a - 0 votes 1, b - 1 waits 2, b - 1 votes 2, c - 0 empty 2", "short"),
    ] {
        assert_eq!(verdict(story), expected, "{story}");
    }
}

#[test]
fn the_stale_time_begins_again_with_each_server() {
    let mut succession = after("a - 0 votes 1");
    for (now, seen, since) in
        [(1, "b - 0 empty 2", 1), (2, "b - 1 waits 2", 1), (3, "c - 0 empty 1", 3)]
    {
        let Meeting { marked, way, arrival } = server(seen);
        succession.arrive(arrival);
        succession.see(&Marked { time: WallTime::from_micros(now), ..marked }, &way);
        assert_eq!(succession.old_server(&way).unwrap().since.as_micros(), since);
    }
}

#[test]
fn with_a_short_wait_only_a_failover_stops_reclaims() {
    assert_eq!(after("a - 0 votes 1, b - 1 waits 2").reclaim_refusal(true), None);
    assert_eq!(after("a - 0 votes, b p 1 waits").reclaim_refusal(true), Some(UNFENCED));
}

#[test]
fn a_new_client_takes_the_record_of_an_eviction_only_from_the_same_server() {
    let Meeting { mut marked, way, .. } = server("b p 2 waits");
    let recovery = marked.stored.as_mut().unwrap().recovery.as_mut().unwrap();
    recovery.reclaims_from = Some(WallTime::from_micros(1));
    for (run, is_failing_over) in [("b p", false), ("b q", true), ("c p", true)] {
        let mut succession = Succession::default();
        let run = server(&format!("{run} 2 waits")).marked.run;
        succession.see(&Marked { run, ..marked.clone() }, &way);
        assert_eq!(succession.reclaim_refusal(false).is_some(), is_failing_over);
    }
}

#[test]
fn only_an_earlier_server_has_returned() {
    for (story, next, has_returned) in [
        ("a - 5 votes, b p 6 votes", "a - 5 votes", true),
        ("a - 5 votes, b - 0 lost", "a - 5 votes", true),
        ("b p 6 votes", "a - 5 votes", true),
        ("b p 6 votes", "a - 7 waits", false),
        ("a - 5 votes", "restarted - 5 votes", false),
        ("a - 5 lost", "a - 4 waits", false),
    ] {
        let seen = after(story).has_returned(&server(next).marked);
        assert_eq!(seen, has_returned, "{story}, {next}");
    }
}

#[test]
fn a_restart_in_place_needs_all_three_signs() {
    assert_eq!(verdict("a - 0 votes, b - 0 empty"), "short");
    for next in ["b - 0 empty standby", "b - 0 empty beside"] {
        assert_eq!(verdict(&format!("a - 0 votes, {next}")), "long, no reclaims", "{next}");
        assert_eq!(verdict(&format!("a - 0 votes 1, {next} 1")), "long, no reclaims", "{next}");
    }
}

#[test]
fn a_fence_with_host_names_covers_only_its_own_deployment() {
    for (story, expected) in [
        ("a - 0 votes 1 sentinels, b p 1 waits 2 sentinels", "short"),
        ("a - 0 votes 1 sentinels, b - 0 empty 2 sentinels elsewhere", "long, no reclaims"),
        ("a - 0 votes 1 few, b - 0 empty 2 few elsewhere", "long, no reclaims"),
        ("a - 0 votes 1 sentinels, b - 0 empty 1 sentinels elsewhere", "short"),
        ("a - 0 votes 1 fenced, b - 0 empty 2 fenced elsewhere", "short"),
        ("b - 0 empty sentinels", "short"),
        ("b p 1 waits 1 sentinels", "short"),
        ("b - 0 empty 1 sentinels", "long if first, reclaims of others"),
        ("b - 1 waits 1 sentinels long", "long if first, reclaims of others"),
        ("b - 0 empty 1 few", "long if first, late reclaims of others"),
        ("b p 1 waits 1 few long", "long if first, late reclaims"),
    ] {
        assert_eq!(verdict(story), expected, "{story}");
    }
}

#[test]
fn a_successor_is_guarded_if_its_wait_ends_before_the_leases_of_the_last_server() {
    // The seconds for which the guard protects those leases.
    for (story, next, expected) in [
        ("a - 0 votes 1", "b - 0 votes 2 foreign", Some(159)),
        ("a - 0 votes 1", "b - 1 votes 2", Some(159)),
        ("a - 0 votes 1", "b - 1 waits 2 foreign", Some(159)),
        ("a - 0 votes", "b - 0 votes foreign beside", Some(159)),
        ("a - 0 votes 1 fenced", "b - 0 votes 2 foreign fenced", Some(9)),
        ("a - 0 votes 1 sentinels", "b - 1 votes 2 sentinels elsewhere", Some(159)),
        ("a - 0 votes 1, b - 1 waits 2", "c - 0 votes 3 foreign", Some(159)),
        ("a - 0 votes 1 aof", "b - 0 votes 2 foreign aof", Some(159)),
        ("a - 0 votes 1", "b - 1 waits 2 foreign long", Some(159)),
        ("a - 0 votes 1", "b - 1 votes 2 foreign earlier", Some(159)),
        ("a - 0 votes 1 fenced", "b p 1 votes 2 fenced", Some(9)),
        ("a - 0 votes 1 fenced long", "b - 0 votes 2 foreign fenced", Some(150)),
        ("a - 0 votes 1", "b - 1 waits 2 foreign long in-time", None),
        ("a - 0 votes 1", "b - 1 votes 2 earlier", None),
        ("a - 0 votes 1", "b - 0 votes 1 foreign", None),
        ("a - 0 votes 1", "b - 1 waits 2 long", None),
        ("a - 0 votes 1", "b - 1 votes 2 resumed", None),
        ("a - 0 votes 1", "b - 0 votes 2 foreign copied", None),
        ("a - 0 votes 1 opt-out", "b - 0 votes 2 foreign", None),
        ("a - 0 votes 1 sentinels", "b p 1 votes 2 sentinels copied", None),
        ("a - 0 votes 1 aof", "b - 0 votes 2 aof", None),
    ] {
        let (mut succession, Meeting { marked, way, arrival }) = (after(story), server(next));
        succession.arrive(arrival);
        succession.see(&marked, &way);
        let protected = succession.object(&marked, &way, moment()).map(|change| match change {
            Change::Outlast { leases_end, .. } => leases_end.saturating_since(NOW).as_secs(),
            other => panic!("{other:?}"),
        });
        assert_eq!(protected, expected, "{story}, {next}");
    }
}
