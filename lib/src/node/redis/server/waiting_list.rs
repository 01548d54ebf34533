//! Changes a lock's [waiting list](crate::protocol::wait::list) on the server.

use redis::{Pipeline, Script};

use super::Server;
use crate::names::Resource;
use crate::node::redis::codec::keys::Keys;
use crate::node::redis::scripts::{WAITING_LIST, script, variant};
use crate::protocol::vote::Fault;
use crate::protocol::wait::list::{HIGHEST_ORDER, Place, PlaceChange};

impl Server {
    pub(crate) async fn change_list(
        self,
        lock: &Resource,
        change: PlaceChange,
    ) -> Result<(), Fault> {
        let Self(mut connection) = self;
        let code = variant(&WAITING_LIST, connection.keys.is_sharded);
        let write = call(code, &connection.keys, lock, change);
        connection.call(code, &write).await
    }
}

/// The call of `waiting_list.lua`, which has this `code`.
pub(crate) fn call(code: &Script, keys: &Keys, lock: &Resource, change: PlaceChange) -> Pipeline {
    let text = |place: Option<Place>| place.map_or_default(|it| it.to_string());
    let key = |suffix| [keys.prefix(), &lock.companion(suffix)].concat();
    let mut write = Pipeline::new();
    script(&mut write, code, &["", "~holders", "~slots", "~waiting"].map(key))
        .arg(text(change.old.filter(|_| change.old != change.new)))
        .arg(text(change.new))
        .arg(change.order.min(HIGHEST_ORDER))
        .arg(change.permits)
        .arg(change.roll_call);
    write
}
