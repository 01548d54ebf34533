//! Answers requests before the proxy knows its nodes, which an unreachable Redis Cluster can't name, and
//! while they await a move.
//!
//! The answers are those of a proxy without a quorum, so that liveness checks pass and clients try again.

use std::sync::Arc;

use everlock_http_api::Code;
use http_body_util::Full;
use hyper::body::{Bytes, Incoming};
use hyper::{Request, Response};
use serde_json::json;

use super::{CLOSE_TIME, Listeners, Server};
use crate::http::body;
use crate::http::connections::{ConnectionPermit, Service};
use crate::problem::Problem;
use crate::routes::{self, health};
use crate::settings::Limits;

const MESSAGE: &str = "the Redis Cluster has not answered yet, or \
                       `everlock cluster move` is not finished";

struct Starting;

impl Service for Starting {
    type Body = Full<Bytes>;

    async fn serve(
        &self,
        request: Request<Incoming>,
        _tls: bool,
        _permit: &ConnectionPermit,
    ) -> Response<Self::Body> {
        let (parts, mut body) = request.into_parts();
        body::discard(&mut body, &parts.headers).await;
        let problem = Problem::new(Code::Unavailable, MESSAGE);
        let answer = match parts.uri.path() {
            "/healthz" => health::alive(),
            "/readyz" => problem.with_body(&json!({
                "ready": false,
                "quorum": 0,
                "code": problem.code,
                "message": MESSAGE,
            })),
            path => problem.answer(routes::find(path).and_then(|it| it.operation.outcome_field())),
        };
        answer.into_response()
    }
}

/// Answers on all listeners until the work is done, and then closes its connections.
pub(crate) async fn answer_during<T>(
    listeners: &[&Listeners],
    limits: &Limits,
    work: impl Future<Output = T>,
) -> T {
    let mut server = Server::new(Arc::new(Starting), limits, limits.max_connections);
    server.header_timeout = listeners.iter().find_map(|listeners| listeners.header_timeout);
    let server = Arc::new(server);
    let accepting = async {
        futures_util::future::join_all(listeners.iter().map(|them| server.accept(them))).await;
        std::future::pending().await
    };
    let done = tokio::select! {
        done = work => done,
        never = accepting => never,
    };
    tokio::spawn(async move { server.close(CLOSE_TIME).await });
    done
}
