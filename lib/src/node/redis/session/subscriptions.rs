//! Subscribes to the releases of each lock that has subscribers in this client.
//!
//! The connection's [`Listener`] receives the messages. The subscriptions end with their session, and the next session
//! makes them again.

use std::collections::HashSet;
use std::sync::Arc;
use std::task::{Context, Poll};

use redis::{Pipeline, RedisResult, Value};
use tokio::sync::mpsc;

use crate::names::Resource;
use crate::node::Subscribers;
use crate::node::redis::connect::connection::Connection;
use crate::node::redis::connect::pub_sub::Listener;

/// The subscriptions of one session.
pub(super) struct Subscriptions<'a> {
    subscribers: &'a Subscribers,
    /// The locks that a subscriber was added to or removed from.
    changed_locks: &'a mut mpsc::UnboundedReceiver<Resource>,
    listener: Listener,
    /// The channels that this session has subscribed to. Other sessions may share the listener.
    channels: HashSet<String>,
}

impl<'a> Subscriptions<'a> {
    pub(super) fn new(
        connection: &Connection,
        subscribers: &'a Subscribers,
        changed_locks: &'a mut mpsc::UnboundedReceiver<Resource>,
    ) -> Self {
        let listener = connection.listener.clone();
        Self { subscribers, changed_locks, listener, channels: HashSet::new() }
    }

    /// Polls for the next lock that a subscriber was added to or removed from.
    pub(super) fn poll_changed(&mut self, context: &mut Context<'_>) -> Poll<Option<Resource>> {
        self.changed_locks.poll_recv(context)
    }

    /// Subscribes to the releases of these locks and of those that have changed, or unsubscribes. If that needs commands
    /// on the session's own connection, it returns the future that sends them.
    pub(super) fn update(
        &mut self,
        mut locks: Vec<Resource>,
        connection: &Connection,
    ) -> Option<impl Future<Output = RedisResult<Vec<Value>>> + use<>> {
        while let Ok(lock) = self.changed_locks.try_recv() {
            locks.push(lock);
        }
        let mut write = Pipeline::new();
        for lock in &locks {
            let channel = connection.keys.channel(lock);
            if let Some(command) = self.update_channel(&channel, lock) {
                write.cmd(command).arg(channel);
            }
        }
        if write.is_empty() {
            return None;
        }
        let (subscribers, mut connection) = (self.subscribers.clone(), connection.clone());
        Some(async move {
            let answers = connection.send(&write).await;
            for lock in &locks {
                // The lock may have been released before the subscription began.
                subscribers.notify(lock.as_str(), None);
            }
            answers
        })
    }

    /// Routes the messages of this channel to the lock's subscribers, if it has any. Returns the command that the session
    /// must send for the channel on its own connection.
    fn update_channel(&mut self, channel: &str, lock: &Resource) -> Option<&'static str> {
        let command = if self.subscribers.has(lock) {
            let (lock, subscribers) = (lock.clone(), self.subscribers.clone());
            let on_release = move |release| _ = subscribers.notify(lock.as_str(), release);
            self.channels.insert(channel.to_owned());
            self.listener.set_callback(channel.to_owned(), Some(Arc::new(on_release)));
            "SUBSCRIBE"
        } else {
            self.listener.set_callback(self.channels.take(channel)?, None);
            "UNSUBSCRIBE"
        };
        self.listener.uses_same_connection().then_some(command)
    }
}

impl Drop for Subscriptions<'_> {
    fn drop(&mut self) {
        for channel in self.channels.drain() {
            self.listener.set_callback(channel, None);
        }
    }
}
