//! Stories of the servers that a client sees, and what it concludes.

use super::*;

const NOW: WallTime = WallTime::from_micros(1_000);

/// From a run id, a promotion, a generation, and `votes`, `waits`, `lost` or `empty`. Further words describe the way: the
/// last number of an IP address that a name has led to, `pool`, `replica`, `fenced` or `few`.
fn server(text: &str) -> (Marked, WayToServer) {
    let [id, promotion, own, state, rest @ ..] = &text.split(' ').collect::<Vec<_>>()[..] else {
        panic!("{text}")
    };
    let from = if *state == "waits" { 2_000 } else { 0 };
    let phase = if *state == "lost" { "lost:0" } else { "-" };
    let marker = format!(
        "4 5 2000 4 {from} - {id} 0 id 1 - - lost 9000 {phase} 0 {own} {own} 1 {promotion} 1 9000 9000 0 1 0 0 0"
    );
    let stored = (*state != "empty").then(|| StoredMarker::parse(&marker).unwrap());
    let promotion = (*promotion != "-").then(|| (*promotion).into());
    let mut way = WayToServer { place: Location::Fixed, fence: Fence::None, replicates: false };
    for word in rest {
        match *word {
            "pool" => way.place = Location::Hidden,
            "replica" => way.replicates = true,
            "fenced" => way.fence = Fence::Certain,
            "few" => way.fence = Fence::FewSentinels,
            ip => {
                let address = ([10, 0, 0, ip.parse().unwrap()], 6379).into();
                way.place = Location::Resolved([address].into());
            }
        }
    }
    (Marked { time: NOW, run: ServerRun { promotion, ..ServerRun::new(id) }, stored }, way)
}

fn after(story: &str) -> Succession {
    let mut succession = Succession::default();
    for (marked, way) in story.split(", ").map(server) {
        succession.see(&marked, &way);
        marked.stored.iter().for_each(|it| succession.note_generation(it, &marked.run));
    }
    succession
}

/// The wait, and whose reclaims count.
fn verdict(succession: &Succession) -> String {
    let Some(old) = succession.old_server(Duration::ZERO) else { return "short".to_owned() };
    let wait = if old.is_seen { "long" } else { "long if first" };
    let reclaims = match (old.reclaims_after, succession.reclaim_refusal(false)) {
        (None, Some(_)) => "no reclaims",
        (Some(Duration::ZERO), Some(_)) => "reclaims of others",
        (Some(Duration::ZERO), None) => "reclaims",
        (Some(_), None) => "late reclaims",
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
        assert_eq!(verdict(&after(story)), expected, "{story}");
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
        assert_eq!(verdict(&after(story)), expected, "{story}");
    }
}

#[test]
fn the_stale_time_begins_again_with_each_server() {
    let mut succession = after("a - 0 votes 1");
    for (now, seen, since) in
        [(1, "b - 0 empty 2", 1), (2, "b - 1 waits 2", 1), (3, "c - 0 empty 1", 3)]
    {
        let (marked, way) = server(seen);
        succession.see(&Marked { time: WallTime::from_micros(now), ..marked }, &way);
        assert_eq!(succession.old_server(Duration::ZERO).unwrap().since.as_micros(), since);
    }
}

#[test]
fn with_a_short_wait_only_a_failover_stops_reclaims() {
    assert_eq!(after("a - 0 votes 1, b - 1 waits 2").reclaim_refusal(true), None);
    assert_eq!(after("a - 0 votes, b p 1 waits").reclaim_refusal(true), Some(UNFENCED));
}

#[test]
fn a_new_client_takes_the_record_of_an_eviction_only_from_the_same_server() {
    let (mut marked, way) = server("b p 2 waits");
    let recovery = marked.stored.as_mut().unwrap().recovery.as_mut().unwrap();
    recovery.reclaims_from = Some(WallTime::from_micros(1));
    for (run, is_failing_over) in [("b p", false), ("b q", true), ("c p", true)] {
        let mut succession = Succession::default();
        let run = server(&format!("{run} 2 waits")).0.run;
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
        let (Marked { stored, run, .. }, _) = server(next);
        let seen = after(story).has_returned(&stored.unwrap(), &run);
        assert_eq!(seen, has_returned, "{story}, {next}");
    }
}
