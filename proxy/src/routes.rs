//! The routes of the API. This file has their table, and each route has a module with its request, the checks of
//! that request, its handler and its response.
//!
//! Invariants:
//!
//! - The table is the only list of paths and methods. The dispatch of requests, the header `Allow`, the labels of
//!   metrics and the OpenAPI document are derived from it.
//! - After `check`, all fields of a request are within their bounds. Times are milliseconds in JSON, and `Duration`
//!   in the rest of the proxy.

pub(crate) mod acquire;
pub(crate) mod api_key;
pub(crate) mod common;
pub(crate) mod extend;
pub(crate) mod force_release;
pub(crate) mod health;
pub(crate) mod list;
pub(crate) mod openapi;
pub(crate) mod release;
pub(crate) mod revoke;
pub(crate) mod status;
pub(crate) mod usage;

use std::borrow::Cow;

use everlock_http_api::{
    AcquireRequest, AcquireResponse, Code, ExtendRequest, ExtendResponse, ListRequest,
    ListResponse, ReleaseRequest, ReleaseResponse, RevokeRequest, RevokeResponse, StatusRequest,
    StatusResponse,
};
use hyper::Method;
use strum::{EnumMessage, IntoStaticStr};
use utoipa::ToSchema;
use utoipa::openapi::{RefOr, Schema};

use self::api_key::{ApiKeyResponse, CreateKeyRequest, DeleteKeyRequest};
use self::force_release::{ForceReleaseRequest, ForceReleaseResponse};
use self::health::{Health, Readiness};
use self::usage::UsageResponse;
use crate::problem::Problem;

/// The operations of the API. The OpenAPI document contains these comments, and the names in camel case.
#[derive(Clone, Copy, Debug, PartialEq, Eq, EnumMessage, IntoStaticStr)]
#[strum(serialize_all = "camelCase")]
pub(crate) enum Operation {
    /// Acquire a lock
    ///
    /// Waits for the lock for as long as `wait` or the retries allow. If the client disconnects, the
    /// wait ends, and a lock that was acquired meanwhile is released. If the response was lost, send
    /// the request again with the same `uuid`: it succeeds with a new, higher fencing token, and the
    /// lock lasts for at least `lease` from now.
    Acquire,
    /// Extend a lock
    ///
    /// Lets the lock last for at least `lease` from now. If the response was lost, send the request
    /// again. A request with `extendBy` adds to the remaining lease instead: if it is sent twice, it
    /// may add twice. If the sum exceeds the maximum lease, it fails with status 400, and the lock is
    /// held as before. A lock that has expired stays expired.
    Extend,
    /// Release a lock
    ///
    /// Wakes the requests that wait for the lock. A request that is sent again after it succeeded
    /// returns status 404, or 409 if the lock has another owner by then.
    Release,
    /// Get the state of a lock
    ///
    /// Changes nothing. The lock may change before the response arrives, so use this for people and
    /// dashboards, and not to decide whether a lock can be acquired.
    Status,
    /// List the held locks
    ///
    /// Returns a page of the locks of the API key's identity, and changes nothing. The pages are no
    /// snapshot: a lock that changes meanwhile may be missing, or appear twice.
    List,
    /// Revoke a lock
    ///
    /// Its holder can't extend it or repeat its acquire any more. The lock is free when the holder
    /// releases it or its lease ends, so the next holder does not overlap with it. Repeat the request
    /// only with an `acquisition`: without one, it may revoke the next holder.
    Revoke,
    /// Release a lock by force
    ///
    /// Frees the key at once, whatever is on it. A holder that is alive works on until its next
    /// extension fails, and overlaps with the next holder. Only proxies with `--allow-force-release`
    /// serve it. Repeat the request only with `latest`: without it, it may release the next holder.
    ForceRelease,
    /// Create an API key
    ///
    /// For the holder of a licence key. The path exists only on deployments with licences.
    CreateApiKey,
    /// Delete an API key
    ///
    /// For the holder of the licence key that it was created with. Deleting a key again succeeds.
    DeleteApiKey,
    /// Get the usage of the API key's licence
    ///
    /// Lock acquisition attempts of the licence, and how many it allows.
    Usage,
    /// Check that the process runs
    ///
    /// Sends nothing to the nodes.
    Healthz,
    /// Check that locks can be served
    ///
    /// Sends requests to the nodes, at most five times per second. With `?for=holders`, it also
    /// succeeds while a single node waits, if holders can extend their locks meanwhile.
    Readyz,
    /// Get this document
    ///
    /// OpenAPI 3.1, the same on every deployment of this version.
    Openapi,
    /// Read this document as a web page
    ///
    /// With an example for each operation.
    Docs,
}

impl Operation {
    /// Whether a lock that is held depends on it.
    pub(crate) const fn is_of_holder(self) -> bool {
        matches!(self, Self::Extend | Self::Release)
    }

    /// The field of a response that says whether a lock operation succeeded.
    pub(crate) const fn outcome_field(self) -> Option<&'static str> {
        match self {
            Self::Acquire => Some("acquired"),
            Self::Extend => Some("extended"),
            Self::Release => Some("released"),
            _ => None,
        }
    }

    pub(crate) fn path(self) -> &'static str {
        ROUTES.iter().find(|route| route.operation == self).expect("each has a route").path
    }

    /// Whether it is a health check. The limit on connections does not apply to health checks.
    pub(crate) const fn is_probe(self) -> bool {
        matches!(self, Self::Healthz | Self::Readyz)
    }

    /// Whether it exists only on deployments with licences.
    pub(crate) const fn needs_licences(self) -> bool {
        matches!(self, Self::CreateApiKey | Self::DeleteApiKey)
    }
}

/// One method of one path.
pub(crate) struct Route {
    pub(crate) operation: Operation,
    pub(crate) method: Method,
    pub(crate) path: &'static str,
    pub(crate) request: Option<SchemaOf>,
    /// The meaning of the response to a request that succeeded.
    pub(crate) success: &'static str,
    pub(crate) response: Option<SchemaOf>,
    pub(crate) errors: &'static [&'static [Code]],
}

/// Adds the schema of a type, and the schemas that it refers to. Returns its name.
pub(crate) type SchemaOf = fn(&mut Vec<(String, RefOr<Schema>)>) -> Cow<'static, str>;

pub(crate) fn schema<T: ToSchema>(all: &mut Vec<(String, RefOr<Schema>)>) -> Cow<'static, str> {
    T::schemas(all);
    all.push((T::name().into_owned(), T::schema()));
    T::name()
}

/// The first route of a path. A trailing slash makes a different path.
pub(crate) fn find(path: &str) -> Option<&'static Route> {
    ROUTES.iter().find(|route| route.path == path)
}

impl Route {
    /// The route for this method of the same path. GET also serves HEAD.
    pub(crate) fn of_method(&self, method: &Method) -> Result<&'static Self, Problem> {
        let wanted = if method == Method::HEAD { &Method::GET } else { method };
        let mut routes = ROUTES.iter().filter(|route| route.path == self.path);
        let found = routes.find(|route| route.method == *wanted);
        found.ok_or_else(|| Problem::method_not_allowed(self.path, &self.allow()))
    }

    /// The methods of the path, as in the header `Allow`.
    pub(crate) fn allow(&self) -> String {
        let routes = ROUTES.iter().filter(|route| route.path == self.path);
        let methods: Vec<_> = routes.map(|route| route.method.as_str()).collect();
        methods.join(", ").replace("GET", "GET, HEAD")
    }
}

const PROBE: &[Code] = &[Code::InvalidRequest, Code::HeadersTooLarge];
const ANY: &[Code] = &[Code::InvalidRequest, Code::HeadersTooLarge, Code::TooManyRequests];
const BODY: &[Code] = &[
    Code::Forbidden,
    Code::RequestTimeout,
    Code::BodyTooLarge,
    Code::UnsupportedMediaType,
    Code::Internal,
];
const LICENCE: &[Code] = &[Code::LicenceInvalid, Code::LicenceUnavailable];
pub(crate) const KEY: &[Code] = &[Code::Unauthenticated, Code::AuthUnavailable];
const LOCK: &[Code] = &[Code::NotALock, Code::Unavailable];
const HELD: &[Code] = &[Code::HeldByAnother, Code::NotHeld];
const WAIT: &[Code] = &[Code::Contended, Code::QueueFull, Code::AllowanceUsed, Code::Draining];

static ROUTES: [Route; 14] = [
    Route {
        operation: Operation::Acquire,
        method: Method::POST,
        path: "/lock/acquire",
        request: Some(schema::<AcquireRequest>),
        success: "The lock is acquired. With `softFail`, also the errors 409 and 503 of the lock itself.",
        response: Some(schema::<AcquireResponse>),
        errors: &[ANY, BODY, KEY, LICENCE, LOCK, WAIT, &[Code::Revoked, Code::StepOutdated]],
    },
    Route {
        operation: Operation::Extend,
        method: Method::POST,
        path: "/lock/extend",
        request: Some(schema::<ExtendRequest>),
        success: "The lock is extended. With `softFail`, also the errors 404, 409 and 503 of the lock itself.",
        response: Some(schema::<ExtendResponse>),
        errors: &[ANY, BODY, KEY, LICENCE, LOCK, HELD, &[Code::Revoked]],
    },
    Route {
        operation: Operation::Release,
        method: Method::POST,
        path: "/lock/release",
        request: Some(schema::<ReleaseRequest>),
        success: "The lock is released. With `softFail`, also the errors 404, 409 and 503 of the lock itself.",
        response: Some(schema::<ReleaseResponse>),
        errors: &[ANY, BODY, KEY, LICENCE, LOCK, HELD, &[Code::StepOutdated]],
    },
    Route {
        operation: Operation::Status,
        method: Method::POST,
        path: "/lock/status",
        request: Some(schema::<StatusRequest>),
        success: "The state of the lock.",
        response: Some(schema::<StatusResponse>),
        errors: &[ANY, BODY, KEY, LICENCE, &[Code::Unavailable]],
    },
    Route {
        operation: Operation::List,
        method: Method::POST,
        path: "/lock/list",
        request: Some(schema::<ListRequest>),
        success: "A page of the held locks.",
        response: Some(schema::<ListResponse>),
        errors: &[ANY, BODY, KEY, LICENCE, &[Code::Unavailable]],
    },
    Route {
        operation: Operation::Revoke,
        method: Method::POST,
        path: "/lock/revoke",
        request: Some(schema::<RevokeRequest>),
        success: "The lock is revoked.",
        response: Some(schema::<RevokeResponse>),
        errors: &[ANY, BODY, KEY, LICENCE, HELD, &[Code::Unavailable]],
    },
    Route {
        operation: Operation::ForceRelease,
        method: Method::POST,
        path: "/lock/force-release",
        request: Some(schema::<ForceReleaseRequest>),
        success: "What was released. With `dryRun`, what would be.",
        response: Some(schema::<ForceReleaseResponse>),
        errors: &[ANY, BODY, KEY, LICENCE, HELD, &[Code::Unavailable]],
    },
    Route {
        operation: Operation::CreateApiKey,
        method: Method::POST,
        path: "/api-key",
        request: Some(schema::<CreateKeyRequest>),
        success: "The API key.",
        response: Some(schema::<ApiKeyResponse>),
        errors: &[ANY, BODY, LICENCE, &[Code::NotFound]],
    },
    Route {
        operation: Operation::DeleteApiKey,
        method: Method::DELETE,
        path: "/api-key",
        request: Some(schema::<DeleteKeyRequest>),
        success: "The API key is deleted.",
        response: None,
        errors: &[
            ANY,
            BODY,
            LICENCE,
            &[Code::ApiKeyNotFound, Code::NotFound, Code::AuthUnavailable],
        ],
    },
    Route {
        operation: Operation::Usage,
        method: Method::GET,
        path: "/usage",
        request: None,
        success: "The usage.",
        response: Some(schema::<UsageResponse<'static>>),
        errors: &[ANY, KEY, LICENCE, &[Code::Unavailable, Code::Internal]],
    },
    Route {
        operation: Operation::Healthz,
        method: Method::GET,
        path: "/healthz",
        request: None,
        success: "The process runs.",
        response: Some(schema::<Health>),
        errors: &[PROBE],
    },
    Route {
        operation: Operation::Readyz,
        method: Method::GET,
        path: "/readyz",
        request: None,
        success: "A quorum of nodes can grant locks, API keys can be checked, and the proxy is not shutting down.",
        response: Some(schema::<Readiness>),
        errors: &[PROBE, &[Code::Unavailable, Code::AuthUnavailable, Code::Draining]],
    },
    Route {
        operation: Operation::Openapi,
        method: Method::GET,
        path: "/openapi.json",
        request: None,
        success: "The document.",
        response: None,
        errors: &[ANY],
    },
    Route {
        operation: Operation::Docs,
        method: Method::GET,
        path: "/docs",
        request: None,
        success: "The page.",
        response: None,
        errors: &[ANY],
    },
];
