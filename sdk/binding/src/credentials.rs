//! Gets credentials from a callback in another language, which the library's thread must not call or wait for.
//!
//! An active client opens a connection every few seconds, and loses its locks if it can't. So a server's last credentials
//! stand in while the callback is late or fails, as when an event loop is blocked.
//!
//! Invariants:
//! - Each server has at most one question whose answer is still wanted.
//! - No warning or error has a part of an answer.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use everlock::clock::{Clock as _, Moment, SystemClock};
use everlock::{Credentials, NodeId};
use futures_util::future::{BoxFuture, FutureExt as _, Shared};
use parking_lot::Mutex;
use tokio::sync::oneshot;
use tokio::time::timeout;

/// A question is given up after this time, and the next connection asks again.
const ANSWER_WITHIN: Duration = Duration::from_secs(30);
/// Without earlier credentials, requests begin to fail about now, and their errors can't name the callback.
const SLOW_AFTER: Duration = Duration::from_secs(1);
/// Credentials that were not needed for so long have probably expired, since the process was frozen.
const FORGET_AFTER: Duration = Duration::from_mins(1);
/// As for a password file.
const MAX_BYTES: usize = 64 * 1024;

type Answer = Result<Credentials, String>;
type Asking = Shared<BoxFuture<'static, Answer>>;

pub(crate) type Warn = Arc<dyn Fn(&str) + Send + Sync>;

/// Passes a question on to the callback. It runs on the library's thread, so it must not block.
pub type Ask = Box<dyn Fn(Question) + Send + Sync>;

/// Asks for the present credentials of one server.
pub struct Question {
    server: NodeId,
    reply: oneshot::Sender<Answer>,
}

impl Question {
    /// The server's address.
    pub fn server(&self) -> &str {
        self.server.as_str()
    }

    /// False once it has been given up.
    pub fn is_wanted(&self) -> bool {
        !self.reply.is_closed()
    }

    /// Without a user, the password is for that of the URL.
    pub fn answer(self, user: Option<String>, password: String) {
        if password.is_empty() {
            self.fail("it has returned an empty password");
        } else if password.len() + user.as_ref().map_or(0, String::len) > MAX_BYTES {
            self.fail("it has returned more than 64 KiB: return only the user and the password");
        } else {
            let credentials =
                user.into_iter().fold(Credentials::password(password), Credentials::user);
            let _ = self.reply.send(Ok(credentials));
        }
    }

    /// The `problem` is logged, so it must not contain a secret.
    pub fn fail(self, problem: &str) {
        let _ = self.reply.send(Err(problem.to_owned()));
    }
}

#[derive(Default)]
struct Server {
    known: Option<Credentials>,
    needed_at: Moment,
    /// With the time at which it began.
    asking: Option<(Asking, Moment)>,
    /// That of the last answer, which has had its warning.
    problem: Option<String>,
}

/// The provider of one client.
pub(crate) struct Callback {
    ask: Ask,
    warn: Warn,
    /// How long a connection waits for an answer if there are earlier credentials.
    grace: Duration,
    servers: Mutex<HashMap<NodeId, Server>>,
}

impl Callback {
    pub(crate) fn new(ask: Ask, warn: Warn, node_timeout: Duration) -> Arc<Self> {
        Arc::new(Self { ask, warn, grace: node_timeout / 4, servers: Mutex::default() })
    }

    pub(crate) async fn provide(self: Arc<Self>, node: NodeId) -> Answer {
        let (known, asking, age) = self.begin(&node);
        let Some(known) = known else { return asking.await };
        let answer = timeout(self.grace.saturating_sub(age), asking).await;
        Ok(answer.ok().and_then(Result::ok).unwrap_or(known))
    }

    /// Asks, unless a question is open. Returns the earlier credentials, and the question with its age.
    fn begin(self: &Arc<Self>, node: &NodeId) -> (Option<Credentials>, Asking, Duration) {
        let (mut servers, now) = (self.servers.lock(), SystemClock.now());
        let server = servers.entry(node.clone()).or_default();
        if now.saturating_since(std::mem::replace(&mut server.needed_at, now)) > FORGET_AFTER {
            server.known = None;
        }
        let is_first = server.known.is_none();
        let (asking, began) = server.asking.get_or_insert_with(|| {
            // A task of its own keeps an answer that comes too late for this connection.
            let task = tokio::spawn(Arc::clone(self).ask(node.clone(), is_first));
            (task.map(|it| it.unwrap_or_else(|error| Err(error.to_string()))).boxed().shared(), now)
        });
        (server.known.clone(), asking.clone(), now.saturating_since(*began))
    }

    async fn ask(self: Arc<Self>, node: NodeId, is_first: bool) -> Answer {
        let (reply, mut answered) = oneshot::channel();
        (self.ask)(Question { server: node.clone(), reply });
        let mut answer = timeout(SLOW_AFTER, &mut answered).await;
        if answer.is_err() {
            if is_first {
                (self.warn)(&format!(
                    "{node} can't be used until the callback for credentials answers, which has taken 1 s so far"
                ));
            }
            answer = timeout(ANSWER_WITHIN.saturating_sub(SLOW_AFTER), answered).await;
        }
        let answer = match answer {
            Ok(Ok(answer)) => answer,
            Ok(Err(_)) => Err("it was not called, since its client or thread has ended".to_owned()),
            Err(_) => Err("it did not answer in 30 s".to_owned()),
        };
        self.keep(&node, &answer);
        answer
    }

    fn keep(&self, node: &NodeId, answer: &Answer) {
        let mut servers = self.servers.lock();
        let server = servers.entry(node.clone()).or_default();
        let earlier = std::mem::replace(&mut server.problem, answer.as_ref().err().cloned());
        server.asking = None;
        match answer {
            Ok(credentials) => server.known = Some(credentials.clone()),
            // Without earlier credentials, the server's fault tells of the problem.
            Err(problem) if server.known.is_some() && earlier.as_ref() != Some(problem) => {
                drop(servers);
                (self.warn)(&format!(
                    "{node} gets its earlier credentials, which may expire, since their callback has failed: {problem}"
                ));
            }
            Err(_) => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use tokio::sync::mpsc::unbounded_channel;
    use tokio::time::sleep;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_question_that_hangs_is_asked_again_and_the_earlier_credentials_stand_in() {
        let ((asked, mut questions), (warned, mut warnings)) =
            (unbounded_channel(), unbounded_channel());
        let callback = Callback::new(
            Box::new(move |question| drop(asked.send(question))),
            Arc::new(move |warning| drop(warned.send(warning.to_owned()))),
            Duration::from_millis(300),
        );
        let provide = || tokio::spawn(Arc::clone(&callback).provide(NodeId::new("a:1")));
        let password = |text| Ok(Credentials::password(text));

        let first = provide();
        questions.recv().await.unwrap().answer(None, "one".to_owned());
        assert_eq!(first.await.unwrap(), password("one"));

        for _ in 0..3 {
            assert_eq!(provide().await.unwrap(), password("one"));
        }
        let hanging = questions.recv().await.unwrap();
        assert!(hanging.is_wanted() && questions.is_empty() && warnings.is_empty());
        sleep(ANSWER_WITHIN).await;
        assert!(!hanging.is_wanted());
        assert!(warnings.try_recv().unwrap().ends_with("it did not answer in 30 s"));

        let next = provide();
        questions.recv().await.unwrap().answer(None, "two".to_owned());
        hanging.answer(None, "late".to_owned());
        assert_eq!(next.await.unwrap(), password("two"));
        assert_eq!(provide().await.unwrap(), password("two"));
    }
}
