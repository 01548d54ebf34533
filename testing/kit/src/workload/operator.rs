//! The turn of an operator: it looks at a lock, and may revoke it.

use serde_json::{Value, json};

use super::Proxies;
use super::caller::Caller;
use crate::Dice;
use crate::history::Event;

pub(super) async fn operate(caller: Caller<'_, impl Proxies>) {
    let (key, dice) = (&caller.turn.keys[0], &Dice::new(caller.turn.seed));
    let mut body = json!({"key": key});
    if dice.one_in(3) {
        caller.call(dice, ("status", "/lock/status"), &body).await;
    } else {
        let list = caller.call(dice, ("list", "/lock/list"), &json!({"prefix": key})).await;
        let Some(list) = list else { return };
        let listed = &list.response.body["locks"][0]["holders"][0]["acquisition"];
        if listed.is_null() {
            return;
        }
        body["acquisition"] = listed.clone();
    }
    let asked = caller.now();
    let Some(answer) = caller.call(dice, ("revoke", "/lock/revoke"), &body).await else {
        return caller.record(|key, _| Event::Revoking { key, at: asked });
    };
    let holders = answer.response.body["holders"].as_array();
    for owner in holders.into_iter().flatten().filter_map(|holder| Value::as_str(&holder["note"])) {
        caller.record(|key, _| Event::Revoked {
            key,
            owner: owner.into(),
            asked,
            at: caller.now(),
        });
    }
}
