//! A new client that starts while the only server restarts: the length of the pause.

use everlock_model::Release::Former;
use everlock_model::newcomer::{Config, DELAY, Rules, WAIT_IS_SHORT, YOUNG};
use everlock_model::run::{breaks, explore};
use stateright::Checker as _;

fn beside_a_proxy() -> Config {
    Config { reconnects_within: Some(DELAY - 1), ..Config::default() }
}

#[test]
fn a_new_client_leaves_a_restarted_server_to_the_running_one() {
    let config = beside_a_proxy();
    explore(config, None).assert_properties();
    breaks(Config { release: Former, ..config }, WAIT_IS_SHORT);
    breaks(Config { rules: Rules { yields: false }, ..config }, WAIT_IS_SHORT);
}

#[test]
fn a_new_client_alone_begins_the_wait() {
    explore(Config::default(), None).assert_properties();
}

#[test]
fn limit_the_running_client_comes_after_the_delay() {
    breaks(Config { reconnects_within: Some(DELAY + 1), ..Config::default() }, WAIT_IS_SHORT);
}

#[test]
fn limit_a_server_is_no_longer_young_when_it_has_loaded_its_data() {
    breaks(Config { loading: YOUNG, ..beside_a_proxy() }, WAIT_IS_SHORT);
}
