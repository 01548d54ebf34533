//! A Kubernetes API server for leases, in this process.
//!
//! It keeps objects as the JSON that it received, so the tests check what was really sent. Times must have
//! exactly six digits, and an update must have the latest version. An update without changes makes no new
//! version. A deletion may have preconditions. There is no authorisation, and there are no watches, patches
//! or other resources.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::pin::Pin;
use std::task::{Context, Poll};

use everlock::lease::kubernetes::kube;
use everlock_testkit::leases::contract::Weather;
use http::{Method, Request, Response};
use kube::client::Body;
use serde_json::{Value, json};

use super::prelude::*;

/// In this namespace, the server forbids everything.
pub(crate) const FORBIDDEN: &str = "forbidden";
/// This namespace does not exist.
pub(crate) const MISSING: &str = "missing";
const GROUP: &str = "/apis/coordination.k8s.io/v1/namespaces/";

#[derive(Default)]
struct Store {
    /// One counter for all objects, as in etcd.
    revision: u64,
    /// By namespace and name.
    objects: BTreeMap<String, Value>,
    /// The method and the response status of each request.
    log: Vec<(Method, u16)>,
}

/// The server. Clones share its state.
#[derive(Clone, Default)]
pub(crate) struct ApiServer(Arc<Mutex<Store>>);

/// A status with an object, or with the reason of an error.
type Answer = Result<(u16, Value), (u16, &'static str)>;

const NOT_FOUND: (u16, &str) = (404, "NotFound");
const BAD_REQUEST: (u16, &str) = (400, "BadRequest");
const CONFLICT: (u16, &str) = (409, "Conflict");
const INVALID: (u16, &str) = (422, "Invalid");

impl ApiServer {
    /// A client with this connection.
    pub(crate) fn client(&self, way: &Way) -> kube::Client {
        kube::Client::new(Door(self.clone(), way.clone()), "default")
    }

    /// The current object.
    pub(crate) fn object(&self, key: &str) -> Option<Value> {
        self.0.lock().unwrap().objects.get(key).cloned()
    }

    /// Changes the object and gives it a new version, as an operator's edit does. Returns whether there is one.
    pub(crate) fn edit(&self, key: &str, edit: impl FnOnce(&mut Value)) -> bool {
        let Some(mut object) = self.object(key) else {
            return false;
        };
        edit(&mut object);
        self.0.lock().unwrap().put(key, object);
        true
    }

    /// The method and the response status of each request so far.
    pub(crate) fn log(&self) -> Vec<(Method, u16)> {
        self.0.lock().unwrap().log.clone()
    }

    /// Handles one request.
    pub(crate) fn answer(&self, method: &Method, path: &str, body: &[u8]) -> (u16, Value) {
        let mut store = self.0.lock().unwrap();
        let answer = store.handle(method, path, body);
        let (status, answer) = answer.unwrap_or_else(|(status, reason)| {
            let error = json!({
                "kind": "Status", "apiVersion": "v1", "metadata": {}, "status": "Failure",
                "message": "injected", "reason": reason, "code": status,
            });
            (status, error)
        });
        store.log.push((method.clone(), status));
        (status, answer)
    }
}

impl Store {
    fn handle(&mut self, method: &Method, path: &str, body: &[u8]) -> Answer {
        let path = path.strip_prefix(GROUP).ok_or(NOT_FOUND)?;
        let (namespace, name) = path.split_once("/leases").ok_or(NOT_FOUND)?;
        if namespace == FORBIDDEN {
            return Err((403, "Forbidden"));
        }
        let parsed = || serde_json::from_slice(body).map_err(|_| BAD_REQUEST);
        let key = format!("{namespace}{name}");
        match *method {
            Method::POST if name.is_empty() => self.create(namespace, parsed()?),
            Method::GET => Ok((200, self.objects.get(&key).ok_or(NOT_FOUND)?.clone())),
            Method::PUT => self.update(&key, parsed()?),
            Method::DELETE => self.delete(&key, &parsed().unwrap_or_default()),
            _ => Err((405, "MethodNotAllowed")),
        }
    }

    fn create(&mut self, namespace: &str, mut object: Value) -> Answer {
        check(&object)?;
        if namespace == MISSING {
            return Err(NOT_FOUND);
        }
        let metadata = &mut object["metadata"];
        let key = format!("{namespace}/{}", metadata["name"].as_str().unwrap());
        if metadata["resourceVersion"].is_string() {
            return Err(BAD_REQUEST);
        }
        if self.objects.contains_key(&key) {
            return Err((409, "AlreadyExists"));
        }
        metadata["namespace"] = json!(namespace);
        metadata["uid"] = json!(format!("uid-{}", self.revision));
        Ok((201, self.put(&key, object)))
    }

    fn update(&mut self, key: &str, mut object: Value) -> Answer {
        check(&object)?;
        let found = self.objects.get(key).ok_or(NOT_FOUND)?;
        let (sent, known) = (&object["metadata"], &found["metadata"]);
        if !sent["resourceVersion"].is_string() {
            return Err(INVALID);
        }
        let other_uid = sent["uid"].is_string() && sent["uid"] != known["uid"];
        if sent["resourceVersion"] != known["resourceVersion"] || other_uid {
            return Err(CONFLICT);
        }
        object["metadata"] = known.clone();
        if object == *found {
            return Ok((200, object));
        }
        Ok((200, self.put(key, object)))
    }

    fn delete(&mut self, key: &str, options: &Value) -> Answer {
        let found = self.objects.get(key).ok_or(NOT_FOUND)?;
        for field in ["uid", "resourceVersion"] {
            let asked = &options["preconditions"][field];
            if asked.is_string() && *asked != found["metadata"][field] {
                return Err(CONFLICT);
            }
        }
        self.revision += 1;
        Ok((200, self.objects.remove(key).unwrap()))
    }

    fn put(&mut self, key: &str, mut object: Value) -> Value {
        self.revision += 1;
        object["metadata"]["resourceVersion"] = json!(self.revision.to_string());
        self.objects.insert(key.to_owned(), object.clone());
        object
    }
}

/// Returns an error where the real server's decoding or validation does.
fn check(object: &Value) -> Result<(), (u16, &'static str)> {
    let is_lease = object["apiVersion"] == "coordination.k8s.io/v1" && object["kind"] == "Lease";
    let spec = &object["spec"];
    let times = ["acquireTime", "renewTime"].map(|field| spec[field].as_str());
    if !is_lease || !times.into_iter().flatten().all(is_micro_time) {
        return Err(BAD_REQUEST);
    }
    let below = |field: &str, least| spec[field].as_i64().is_some_and(|number| number < least);
    if below("leaseDurationSeconds", 1) || below("leaseTransitions", 0) {
        return Err(INVALID);
    }
    Ok(())
}

/// Whether a time has the format `2006-01-02T15:04:05.000000Z`, with exactly six digits after the point.
fn is_micro_time(time: &str) -> bool {
    let digits = |digit: char| if digit.is_ascii_digit() { '0' } else { digit };
    time.chars().map(digits).eq("0000-00-00T00:00:00.000000Z".chars())
}

type Plan = dyn FnMut(&Method) -> Weather + Send;

/// The connection of one client, with its faults. Clones share their state.
#[derive(Clone)]
pub(crate) struct Way(Arc<Mutex<Box<Plan>>>);

impl Way {
    pub(crate) fn fine() -> Self {
        Self(Arc::new(Mutex::new(Box::new(|_| Weather::Fine))))
    }

    /// From now on, `plan` returns the fault of each request.
    pub(crate) fn plan(&self, plan: impl FnMut(&Method) -> Weather + Send + 'static) {
        *self.0.lock().unwrap() = Box::new(plan);
    }
}

/// The server behind a client's connection.
struct Door(ApiServer, Way);

impl tower_service::Service<Request<Body>> for Door {
    type Response = Response<Body>;
    type Error = Infallible;
    type Future = Pin<Box<dyn Future<Output = Result<Response<Body>, Infallible>> + Send>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: Request<Body>) -> Self::Future {
        let weather = self.1.0.lock().unwrap()(request.method());
        let server = self.0.clone();
        Box::pin(async move {
            let (parts, body) = request.into_parts();
            let body = body.collect_bytes().await.unwrap();
            if let Weather::Slow(late) = weather {
                sleep(late).await;
            }
            if weather == Weather::Silent {
                return std::future::pending().await;
            }
            let (status, answer) = server.answer(&parts.method, parts.uri.path(), &body);
            match weather {
                Weather::Deaf => return std::future::pending().await,
                Weather::Lagging(late) => sleep(late).await,
                _ => {}
            }
            let response = Response::builder().status(status);
            let response = response.header("content-type", "application/json");
            let body = serde_json::to_vec(&answer).unwrap();
            Ok(response.body(Body::from(body)).unwrap())
        })
    }
}
