//! Each excuse of the specification covers only what it explains. Times are in milliseconds.

use everlock_testkit::history::{
    Event, Excuse, Exposure, Held, Kind, Rule, Stopped, faults_of, review,
};

const MS: u64 = 1_000;
const LOST: Result<Excuse, Rule> = Err(Rule::LostHolder);

/// The one result of a history in which `job` holds a lock through two proxies.
#[track_caller]
fn verdict(nodes: usize, more: &[Event]) -> Result<Excuse, Rule> {
    let (key, owner, kind, permits) = ("k".into(), "job".into(), Kind::Write, Vec::new());
    let held = Held {
        key,
        owner,
        kind,
        token: Some(7),
        asked: 0,
        from: MS,
        until: 9_000 * MS,
        renewed: 0,
        permits,
    };
    let proxies = Event::Proxies { count: 2, balanced: Vec::new() };
    let review =
        review(&[&[Event::Held(held), Event::Nodes { count: nodes }, proxies], more].concat());
    match (&review.findings[..], &Vec::from_iter(&review.excused)[..]) {
        ([finding], _) => Err(finding.rule),
        ([], [(excuse, 1)]) => Ok(**excuse),
        _ => panic!("{review:?}"),
    }
}

/// The same if it has tried to renew from 3 s to 9 s.
#[track_caller]
fn loss(nodes: usize, faults: &[Event]) -> Result<Excuse, Rule> {
    let lost =
        Event::Lost { key: "k".into(), owner: "job".into(), since: 3_000 * MS, at: 9_000 * MS };
    verdict(nodes, &[faults, &[lost]].concat())
}

fn pause(of: Stopped, from: u64, until: u64) -> Event {
    Event::Pause { of, from: from * MS, until: until * MS }
}

fn throughout(of: Stopped) -> Event {
    pause(of, 0, 9_000)
}

const fn data_lost(at: u64, has_reclaims: bool) -> Event {
    Event::DataLost { from: at * MS, back: at * MS, until: (at + 32_000) * MS, has_reclaims }
}

#[test]
fn a_pause_must_stop_the_holder_for_long_enough() {
    let stop =
        |client: &str, from, until| loss(3, &[pause(Stopped::Client(client.into()), from, until)]);
    assert_eq!(stop("job", 3_000, 8_800), Ok(Excuse::Stopped));
    assert_eq!(stop("rival", 3_000, 8_800), LOST);
    assert_eq!(stop("job", 7_000, 9_000), LOST);
    assert_eq!(stop("job", 0, 8_000), LOST);
}

#[test]
fn all_ways_must_be_closed_at_once() {
    let link = |proxy, node| Event::LinkDown { proxy, node, from: 0, until: 9_000 * MS };
    let own = |client: &str| throughout(Stopped::ClientLink { client: client.into(), proxy: 1 });
    let first = || throughout(Stopped::Proxy(0));
    assert_eq!(loss(3, &[first()]), LOST);
    assert_eq!(loss(3, &[first(), link(1, 0)]), LOST);
    assert_eq!(loss(3, &[first(), own("rival")]), LOST);
    assert_eq!(
        loss(3, &[pause(Stopped::Proxy(0), 0, 6_000), pause(Stopped::Proxy(1), 6_000, 9_000)]),
        LOST
    );
    assert_eq!(loss(3, &[first(), own("job")]), Ok(Excuse::NoWay));
    assert_eq!(loss(3, &[first(), link(1, 0), link(1, 2)]), Ok(Excuse::NoWay));
    assert_eq!(loss(1, &[first(), link(1, 0)]), Ok(Excuse::NoWay));
    assert_eq!(loss(3, &[Event::Burst { from: 0, until: 9_000 * MS }]), LOST);
}

#[test]
fn behind_a_load_balancer_the_holder_must_have_tried_a_closed_way() {
    let tried = |client: &str, proxy, until| {
        let failed = Event::Failed {
            key: "k".into(),
            owner: "job".into(),
            proxy,
            from: 3_000 * MS,
            until: until * MS,
        };
        let balancer = Event::Proxies { count: 2, balanced: vec![client.into()] };
        loss(3, &[balancer, throughout(Stopped::Proxy(0)), failed])
    };
    assert_eq!(tried("job", None, 9_000), Ok(Excuse::Balancer));
    assert_eq!(tried("job", Some(1), 9_000), LOST);
    assert_eq!(tried("rival", None, 9_000), LOST);
    assert_eq!(tried("job", None, 4_000), LOST, "it has stopped renewing");
}

#[test]
fn a_late_response_must_leave_no_time_for_a_renewal() {
    let late = |proxy, at| {
        let success = Event::Succeeded {
            key: "k".into(),
            owner: "job".into(),
            proxy: Some(proxy),
            sent: 0,
            at: at * MS,
        };
        loss(3, &[pause(Stopped::Proxy(0), 0, at), success])
    };
    assert_eq!(late(0, 8_900), Ok(Excuse::LateResponse));
    assert_eq!(late(0, 8_000), LOST);
    assert_eq!(late(1, 8_900), LOST);
}

#[test]
fn a_holder_outlives_a_loss_of_data_if_it_can_reclaim_in_time() {
    let no_receipt = Event::NoReceipt { key: "k".into(), owner: "job".into(), at: MS };
    assert_eq!(loss(1, &[data_lost(3_000, true)]), LOST);
    assert_eq!(loss(1, &[data_lost(5_000, true)]), Ok(Excuse::NoWay));
    assert_eq!(loss(1, &[data_lost(3_000, true), no_receipt.clone()]), Ok(Excuse::NoReceipt));
    assert_eq!(loss(1, &[data_lost(3_000, false)]), Ok(Excuse::Promotion));
    assert_eq!(loss(1, &[data_lost(9_001, false), no_receipt]), LOST);
}

#[test]
fn refused_connections_excuse_nothing_without_a_second_fault() {
    let refusing = || Event::Refusing { from: 1_000 * MS, until: 9_000 * MS };
    let cut = |proxy| Event::LinkDown { proxy, node: 0, from: 2_000 * MS, until: 2_001 * MS };
    assert_eq!(loss(1, &[refusing()]), LOST);
    assert_eq!(loss(1, &[refusing(), cut(0)]), LOST);
    assert_eq!(loss(1, &[refusing(), cut(0), cut(1)]), Ok(Excuse::NoWay));
    assert_eq!(loss(1, &[refusing(), data_lost(10, true)]), Ok(Excuse::NoWay));
}

#[test]
fn an_unanswered_acquire_excuses_only_its_own_value() {
    let left = |values: &[(&str, u64, u64)]| {
        let listed = values.iter().map(|&(owner, acquisition, until)| Event::Listed {
            key: "k".into(),
            owner: owner.into(),
            acquisition: Some(acquisition),
            until: until * MS,
        });
        let stays = Event::MayStay {
            key: "k".into(),
            owner: "job".into(),
            until: 60_000 * MS,
            is_attempt: true,
        };
        let left = Event::KeyLeft { key: "k".into(), at: 20_000 * MS };
        verdict(3, &listed.chain([stays, left]).collect::<Vec<_>>())
    };
    let own = ("job", 8, 50_000);
    assert_eq!(left(&[own]), Ok(Excuse::UnansweredAcquire));
    assert_eq!(left(&[own, ("rival", 9, 50_000)]), Err(Rule::KeyLeft));
    assert_eq!(left(&[("job", 7, 50_000)]), Err(Rule::KeyLeft), "it is that of the grant");
    assert_eq!(left(&[("job", 8, 70_000)]), Err(Rule::KeyLeft), "it has a longer lease");
}

/// The result if the value of the grant is left until 80 s.
#[track_caller]
fn leftover(more: &[Event]) -> Result<Excuse, Rule> {
    let listed = Event::Listed {
        key: "k".into(),
        owner: "job".into(),
        acquisition: Some(7),
        until: 80_000 * MS,
    };
    verdict(3, &[more, &[listed, Event::KeyLeft { key: "k".into(), at: 20_000 * MS }]].concat())
}

fn acquiring(owner: &str, at: u64, is_answered: bool) -> Event {
    let (key, owner, from) = ("k".into(), owner.into(), at * MS);
    Event::Acquiring {
        key,
        owner,
        from,
        until: from + MS,
        lease: 1_000 * MS,
        minimum: 0,
        is_answered,
    }
}

#[test]
fn an_unanswered_acquire_may_keep_the_date_of_an_earlier_grant() {
    let left = |acquire| {
        let (key, owner) = ("k".into(), "job".into());
        leftover(&[acquire, Event::MayStay { key, owner, until: 90_000 * MS, is_attempt: true }])
    };
    assert_eq!(left(acquiring("job", 19_000, false)), Ok(Excuse::UnansweredAcquire));
    assert_eq!(left(acquiring("job", 0, false)), Err(Rule::KeyLeft), "it ended before the grant");
    assert_eq!(left(acquiring("job", 19_000, true)), Err(Rule::KeyLeft));
    assert_eq!(left(acquiring("rival", 19_000, false)), Err(Rule::KeyLeft));
}

#[test]
fn a_uuid_that_is_used_again_after_an_unanswered_extension_may_stay_for_one_lease() {
    let extension = |owner: &str, lease: u64| Event::UnansweredExtension {
        key: "k".into(),
        owner: owner.into(),
        at: 8_000 * MS,
        lease: lease * MS,
    };
    let again = || acquiring("job", 9_500, true);
    assert_eq!(leftover(&[extension("job", 60_000), again()]), Ok(Excuse::ReusedUuid));
    for events in [
        [extension("job", 1_000), again()],
        [extension("rival", 60_000), again()],
        [extension("job", 60_000), acquiring("job", 0, true)],
        [extension("job", 60_000), acquiring("rival", 9_500, true)],
    ] {
        assert_eq!(leftover(&events), Err(Rule::KeyLeft), "{events:?}");
    }
}

#[test]
fn a_uuid_that_is_used_again_after_an_unanswered_acquire_must_not_leave_a_grant() {
    let left = |acquisition, is_answered| {
        let (key, owner) = ("k".into(), "job".into());
        let listed =
            Event::Listed { key, owner, acquisition: Some(acquisition), until: 70_000 * MS };
        let left = Event::KeyLeft { key: "k".into(), at: 20_000 * MS };
        verdict(3, &[listed, left, acquiring("job", 0, is_answered), acquiring("job", 9_500, true)])
    };
    assert_eq!(left(8, false), Ok(Excuse::ReusedUuid));
    assert_eq!([left(7, false), left(8, true)], [Err(Rule::KeyLeft); 2]);
}

#[test]
fn a_busy_machine_must_take_half_of_the_time() {
    let busy = |from| {
        let granted =
            Event::Succeeded { key: "k".into(), owner: "job".into(), proxy: None, sent: 0, at: MS };
        loss(3, &[granted, Event::Busy { from: from * MS, until: 9_000 * MS }])
    };
    assert_eq!(busy(6_000), Ok(Excuse::BusyMachine));
    assert_eq!(busy(6_001), LOST);
}

#[test]
fn a_move_excuses_no_key_that_a_release_has_left() {
    let left = |from| {
        let (key, job) = (|| "k".to_owned(), || "job".to_owned());
        let events = [
            Event::Moved { from: 10, until: 20 },
            Event::Releasing { key: key(), owner: job(), proxy: None, from, until: from + 1 },
            Event::KeyLeft { key: key(), at: 30 },
            Event::Listed { key: key(), owner: job(), acquisition: None, until: 40 },
        ];
        verdict(1, &events)
    };
    assert_eq!([8, 15, 21].map(left), [Err(Rule::KeyLeft); 3]);
}

#[test]
fn an_excused_loss_is_listed_with_the_faults_since_its_last_success() {
    let success = |owner: &str, at| Event::Succeeded {
        key: "k".into(),
        owner: owner.into(),
        proxy: None,
        sent: at * MS,
        at: at * MS,
    };
    let events = [
        pause(Stopped::Client("job".into()), 22_000, 31_000),
        pause(Stopped::Proxy(0), 1_000, 16_000),
        pause(Stopped::Proxy(1), 1_000, 14_000),
        pause(Stopped::Proxy(1), 31_000, 32_000),
        success("job", 20_000),
        success("reader", 29_000),
        Event::Lost { key: "k".into(), owner: "job".into(), since: 23_000 * MS, at: 30_000 * MS },
    ];
    let review = review(&events);
    let [(Excuse::Stopped, loss)] = &review.excused_losses[..] else { panic!("{review:?}") };
    assert_eq!(faults_of(loss, &events), [&events[1], &events[0]]);
}

#[test]
fn a_hold_is_exposed_to_a_fault_only_by_a_success_within_it() {
    let exposure = |fault: Event, is_success| {
        let held = |from, until| {
            let (key, owner, kind, permits) = ("k".into(), "job".into(), Kind::Write, Vec::new());
            Event::Held(Held {
                key,
                owner,
                kind,
                token: None,
                asked: from,
                from,
                until,
                renewed: 0,
                permits,
            })
        };
        let renewal = |from| Event::Renewing {
            key: "k".into(),
            owner: "job".into(),
            from,
            until: from + 2 * MS,
            is_success,
        };
        let events =
            [held(0, 50 * MS), held(50 * MS, 90 * MS), renewal(20 * MS), renewal(30 * MS), fault];
        let Exposure { holds, renewing, renewed_during } = Exposure::of(&events);
        assert_eq!((holds, renewing), (2, 1));
        renewed_during.values().sum::<u64>()
    };
    assert_eq!(exposure(pause(Stopped::Proxy(0), 10, 40), true), 1);
    assert_eq!(exposure(pause(Stopped::Proxy(0), 10, 40), false), 0);
    assert_eq!(exposure(pause(Stopped::Proxy(0), 10, 21), true), 0);
    assert_eq!(exposure(Event::Burst { from: 0, until: 40 * MS }, true), 0);
    let of = Stopped::ClientLink { client: "job".into(), proxy: 1 };
    assert_eq!(exposure(Event::Pause { of, from: 0, until: u64::MAX }, true), 0);
}
