//! `POST /console/locks` and `/console/revoke`: the held locks of all identities, for the console.
//!
//! Invariant: one list is read at a time, and its memory does not depend on the number of locks.

use std::cmp::Reverse;

use everlock::LockPage;
use hyper::StatusCode;
use serde::{Deserialize, Serialize};
use serde_json::json;
use tokio::sync::Mutex;

use super::inspect::Subject;
use crate::api::{
    ListResponse, ListedLock, MAX_KEY_BYTES, check_acquisition, check_length, keep_first,
};
use crate::app::App;
use crate::handlers::listing::revoke_key;
use crate::handlers::{failure, pause};
use crate::problem::{Answer, Handled, Problem};

/// The locks in each table.
const MAX_LOCKS: usize = 100;
/// The holders of each of them.
const MAX_HOLDERS: usize = 20;

#[derive(Deserialize)]
pub(super) struct Search {
    /// A part of an identity, a key or a note, in any case.
    search: Option<String>,
    /// During the pause, return the known locks instead of an error.
    partial: Option<bool>,
}

#[derive(Default)]
pub(super) struct Locks {
    reading: Mutex<()>,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Row {
    identity: String,
    #[serde(flatten)]
    lock: ListedLock,
    holder_count: usize,
    /// The latest acquisition of all holders and leftovers, for a release by force.
    latest: String,
}

impl Row {
    /// The key of this lock begins with its identity.
    fn of(mut lock: ListedLock) -> Self {
        let (identity, key) = lock.key.split_once(':').unwrap_or(("", &lock.key));
        let (identity, key, holder_count) =
            (identity.to_owned(), key.to_owned(), lock.holders.len());
        let of_leftovers = lock.leftovers.iter().map(|it| &it.acquisition);
        let all = lock.holders.iter().map(|it| &it.acquisition).chain(of_leftovers);
        let latest = all.flatten().max().cloned().unwrap_or_else(|| format!("{:016}", 0));
        lock.holders.truncate(MAX_HOLDERS);
        lock.leftovers.truncate(MAX_HOLDERS);
        Self { identity, lock: ListedLock { key, ..lock }, holder_count, latest }
    }
}

fn matches(lock: &ListedLock, search: &str) -> bool {
    let notes = lock.holders.iter().filter_map(|holder| holder.note.as_ref());
    search.is_empty() || notes.chain([&lock.key]).any(|text| text.to_lowercase().contains(search))
}

impl Locks {
    pub(super) async fn list(&self, app: &App, request: Search, can_revoke: bool) -> Handled {
        let search = request.search.unwrap_or_default();
        if !search.is_empty() {
            check_length("search", &search, MAX_KEY_BYTES)?;
        }
        let (search, start) = (search.to_lowercase(), app.start_of_keys());
        let _reading = self.reading.lock().await;
        let (mut tables, mut cursor) = (Tables::default(), None);
        let error = loop {
            match app.redlock.list_with_leftovers(&start, cursor.as_deref()).await {
                Ok(mut page) => {
                    cursor = page.cursor.take();
                    tables.add(app, page, &search);
                }
                Err(error) => break error,
            }
            if cursor.is_none() {
                return Ok(tables.answer(can_revoke));
            }
        };
        if request.partial == Some(true)
            && let Some(pause) = pause::behind(&app.redlock, &error).await
        {
            let mut tables = Tables { is_partial: true, ..Tables::default() };
            if pause.locks(&start, |page| tables.add(app, page, &search)).await.is_ok() {
                // Nodes that wait take no revocations.
                return Ok(tables.answer(false));
            }
        }
        Err(failure(app, "list", &error, false))
    }
}

/// The first locks of the console's two tables, and the numbers of all.
#[derive(Default)]
struct Tables {
    held: Vec<ListedLock>,
    awaited: Vec<ListedLock>,
    total: usize,
    matching: usize,
    with_waiters: usize,
    is_partial: bool,
}

impl Tables {
    fn add(&mut self, app: &App, page: LockPage, search: &str) {
        for mut lock in ListResponse::of(page, app.start_of_keys().len()).locks {
            self.total += 1;
            // The nodes know only one waiter of this proxy.
            if let Some((identity, key)) = lock.key.split_once(':').filter(|_| lock.waiters > 0) {
                lock.waiters = lock.waiters.max(app.insights.waiting_for(identity, key));
                self.with_waiters += 1;
                self.awaited.push(lock.clone());
            }
            if matches(&lock, search) {
                self.matching += 1;
                self.held.push(lock);
            }
        }
        keep_first(&mut self.held, MAX_LOCKS, ListedLock::by_age);
        keep_first(&mut self.awaited, MAX_LOCKS, |lock| (Reverse(lock.waiters), lock.by_age()));
    }

    fn answer(self, can_revoke: bool) -> Answer {
        let rows = |locks: Vec<ListedLock>| locks.into_iter().map(Row::of).collect::<Vec<_>>();
        let body = json!({
            "total": self.total, "matching": self.matching, "held": rows(self.held),
            "withWaiters": self.with_waiters, "awaited": rows(self.awaited),
            "canRevoke": can_revoke, "partial": self.is_partial,
        });
        Answer::json(StatusCode::OK, &body)
    }
}

#[derive(Deserialize)]
pub(super) struct Revoke {
    #[serde(flatten)]
    subject: Subject,
    acquisition: Option<String>,
}

/// Revokes the acquisition that the operator has seen. The page may be old, so it must be named.
pub(super) async fn revoke(app: &App, request: Revoke) -> Handled {
    let (identity, _) = request.subject.check(app)?;
    let missing = || Problem::invalid("acquisition is missing: nothing was revoked");
    let acquisition = check_acquisition(&request.acquisition.ok_or_else(missing)?)?;
    revoke_key(app, (&identity, None), &request.subject.key, Some(acquisition), "the console").await
}
