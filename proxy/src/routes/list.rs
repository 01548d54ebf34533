//! `POST /lock/list`: a page of the held locks.

use std::cmp::Reverse;

use everlock_http_api::{ListRequest, ListResponse, ListedLock};
use hyper::StatusCode;

use super::common::failure;
use super::common::locks::identities;
use super::common::pause::of_failed_list;
use crate::app::App;
use crate::identity::Caller;
use crate::problem::{Answer, Handled};

pub(crate) async fn handle(app: &App, caller: &Caller, request: ListRequest) -> Handled {
    let with_leftovers = request.leftovers == Some(true);
    let (prefix, cursor) = request.check()?;
    let (identity, _) = identities(app, caller).await;
    let start = app.resource(&identity, &prefix);
    let page = if with_leftovers {
        app.redlock.list_with_leftovers(start.as_str(), cursor.as_deref()).await
    } else {
        app.redlock.list(start.as_str(), cursor.as_deref()).await
    };
    let page = match page {
        Ok(page) => page,
        Err(error) => {
            let mut problem = failure(app, "list", &error, false);
            if let Some(message) = Box::pin(of_failed_list(&app.redlock, &error)).await {
                problem.message = message.into();
            }
            return Err(problem);
        }
    };
    Ok(Answer::json(StatusCode::OK, &ListResponse::of(page, start.as_str().len() - prefix.len())))
}

/// Sorts the locks that were held longest first. It does not depend on when their pages were read.
pub(crate) fn by_age(lock: &ListedLock) -> (bool, Option<String>) {
    let first = lock.holders.first().and_then(|holder| holder.acquisition.clone());
    (first.is_none(), first)
}

/// Like [`by_age`], but locks with waiters are before all others.
pub(crate) fn by_urgency(lock: &ListedLock) -> impl Ord + use<> {
    (Reverse(lock.waiters > 0), by_age(lock))
}

/// Keeps the first `count` locks of an order.
pub(crate) fn keep_first<K: Ord>(
    locks: &mut Vec<ListedLock>,
    count: usize,
    order: impl FnMut(&ListedLock) -> K,
) {
    locks.sort_by_cached_key(order);
    locks.truncate(count);
}
