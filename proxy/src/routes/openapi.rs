//! Generates the OpenAPI 3.1 document of the HTTP API.
//!
//! The proxy serves it at `/openapi.json`, `everlock openapi` prints it, and `docs/openapi.json` is a copy.
//! It is generated from the routes, the types of requests and responses, and the error codes. It is the same
//! on every deployment.
//!
//! Invariant: it contains only what common client generators support: no unions of schemas, no enums, and
//! `null` only together with another type.

pub(crate) mod page;

use std::collections::BTreeMap;
use std::sync::LazyLock;

use everlock_http_api::Code;
use hyper::StatusCode;
use hyper::body::Bytes;
use serde_json::{Map, Value, json};
use strum::EnumMessage as _;
use utoipa::openapi::{RefOr, Schema};

use super::{KEY, Operation, ROUTES, Route, SchemaOf, schema};
use crate::problem::{self, Answer, Problem};

/// The version of the API. It does not change with each release of the program.
const VERSION: &str = "1.0.0";

const ABOUT: &str = "\
Distributed locks over a quorum of independent Redis nodes, with a fencing token for every lock. All \
times are integer milliseconds; a float such as 5000.0 counts as an integer. An optional field \
that is null counts as not given, unknown fields are ignored, and a known field that is given twice \
is refused. Every error has a `code` for programs and a `message` for people. Unknown paths return \
status 404, other methods 405 with the header `Allow`. Every response has an `x-request-id`: the \
request's, if it is at most 128 visible ASCII characters, else a new one.";

const JSON: &str = "application/json";

static DOCUMENT: LazyLock<Value> = LazyLock::new(document);

/// The response to `GET /openapi.json`.
pub(crate) fn answer() -> Answer {
    static BODY: LazyLock<Bytes> = LazyLock::new(|| Answer::json(StatusCode::OK, &*DOCUMENT).body);
    Answer::typed(StatusCode::OK, JSON, BODY.clone())
}

/// The text of `docs/openapi.json`.
pub(crate) fn text() -> String {
    format!("{:#}\n", *DOCUMENT)
}

/// The schemas that the routes refer to.
type Schemas = Vec<(String, RefOr<Schema>)>;

fn document() -> Value {
    let mut schemas = Schemas::new();
    let mut paths = Map::new();
    for route in &ROUTES {
        let methods = paths.entry(route.path).or_insert_with(|| json!({}));
        methods[route.method.as_str().to_lowercase()] = operation(route, &mut schemas);
    }
    let mut schemas = json!(schemas.into_iter().collect::<BTreeMap<_, _>>());
    // The middleware adds this field to the responses of the lock routes.
    for name in [
        "AcquireResponse",
        "ExtendResponse",
        "ReleaseResponse",
        "StatusResponse",
        "ListResponse",
        "RevokeResponse",
        "Problem",
    ] {
        schemas[name]["properties"]["warnings"] = json!({
            "description": "For people: the unknown fields of a lock request, which were ignored, and \
                            the fields that were probably meant. Absent if there are none.",
            "type": "array",
            "items": { "type": "string" },
        });
    }
    json!({
        "openapi": "3.1.0",
        "info": {
            "title": "everlock",
            "version": VERSION,
            "description": ABOUT,
            "license": {
                "name": "MIT OR Apache-2.0",
                "identifier": "MIT OR Apache-2.0",
            },
        },
        "servers": [{
            "url": "http://127.0.0.1:8080",
            "description": "A proxy on this machine, at the default address",
        }],
        "paths": paths,
        "components": {
            "schemas": schemas,
            "securitySchemes": {
                "apiKey": {
                    "type": "http",
                    "scheme": "bearer",
                    "description": "An API key. Ignored by deployments that have no authentication.",
                },
            },
        },
    })
}

fn operation(route: &Route, schemas: &mut Schemas) -> Value {
    let takes_key = route.errors.contains(&KEY);
    let id: &str = route.operation.into();
    let text = route.operation.get_documentation().unwrap_or_default();
    let (summary, about) = text.split_once("\n\n").unwrap_or_default();
    let mut operation = json!({
        "operationId": id,
        "summary": summary,
        "description": about.trim().replace('\n', " "),
        "responses": responses(route, schemas),
        // Deployments without authentication accept requests without a key.
        "security": if takes_key { json!([{ "apiKey": [] }, {}]) } else { json!([]) },
    });
    if let Some(request) = route.request {
        operation["requestBody"] = json!({ "required": true, "content": body(request, schemas) });
    }
    operation
}

fn body(schema: SchemaOf, schemas: &mut Schemas) -> Value {
    let name = schema(schemas);
    json!({ JSON: { "schema": { "$ref": format!("#/components/schemas/{name}") } } })
}

/// All responses by status.
fn responses(route: &Route, schemas: &mut Schemas) -> Value {
    let status = match route.operation {
        Operation::DeleteApiKey => StatusCode::NO_CONTENT,
        _ => StatusCode::OK,
    };
    let mut success = response(route.success);
    if let Some(schema) = route.response {
        success["content"] = body(schema, schemas);
    } else if route.operation == Operation::Openapi {
        success["content"] = json!({ JSON: { "schema": { "type": "object" } } });
    } else if route.operation == Operation::Docs {
        success["content"] = json!({ "text/html": { "schema": { "type": "string" } } });
    }
    if matches!(route.operation, Operation::Acquire | Operation::Extend) {
        let about = "`everlock;dur=` and the milliseconds from the request's arrival to the moment \
                     from which `validity` counts. Only if the lock is held.";
        success["headers"]["Server-Timing"] = header(about);
    }
    let mut responses = json!({ status.as_str(): success });
    let mut errors: BTreeMap<StatusCode, Vec<Code>> = BTreeMap::new();
    for code in route.errors.iter().copied().flatten() {
        errors.entry(problem::status(*code)).or_default().push(*code);
    }
    for (status, codes) in errors {
        let about = codes.iter();
        let about = about.map(|code| format!("`{}`: {}", code.name(), code.about()));
        let mut response = response(&about.collect::<Vec<_>>().join(" "));
        // Generated clients are simpler if errors of an operation have the schema of its success.
        let is_own = route.operation.outcome_field().is_some()
            || (route.operation == Operation::Readyz && status.is_server_error());
        let own = route.response.filter(|_| is_own);
        response["content"] = body(own.unwrap_or(schema::<Problem>), schemas);
        if codes.iter().any(|code| problem::retry_after(*code).is_some()) {
            response["headers"]["Retry-After"] = json!({
                "description": "Seconds after which a retry may succeed.",
                "schema": { "type": "integer", "minimum": 0 },
            });
        }
        if codes.contains(&Code::Unauthenticated) {
            let about = "The scheme of API keys: Bearer.";
            response["headers"]["WWW-Authenticate"] = header(about);
        }
        responses[status.as_str()] = response;
    }
    responses
}

fn response(about: &str) -> Value {
    let id = header("The request's id, as in the proxy's log.");
    json!({ "description": about, "headers": { "x-request-id": id } })
}

fn header(about: &str) -> Value {
    json!({ "description": about, "schema": { "type": "string" } })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_committed_document_is_the_one_that_is_served() {
        let committed = include_str!("../../../docs/openapi.json");
        assert!(
            committed == text(),
            "docs/openapi.json is out of date: everlock openapi > docs/openapi.json"
        );
    }

    /// With these keywords, openapi-generator generates clients that don't compile, or that fail at values
    /// that are added later.
    #[test]
    fn the_document_has_no_keywords_that_client_generators_do_not_support() {
        fn check(value: &Value, at: &str) {
            let Value::Object(fields) = value else {
                let items = value.as_array().into_iter().flatten();
                return items.for_each(|item| check(item, at));
            };
            for (name, value) in fields {
                let at = format!("{at}/{name}");
                // An example may have any content, and a field any name.
                match (name.as_str(), value) {
                    ("example", _) => continue,
                    ("type", Value::String(one)) => assert_ne!(one, "null", "{at}"),
                    ("type", Value::Array(several)) => {
                        assert!(several.len() == 2 && several[1] == "null", "{at}: {value}");
                    }
                    ("enum" | "const" | "anyOf" | "oneOf" | "allOf", _) => {
                        panic!("{at}: {value}");
                    }
                    _ => {}
                }
                check(value, &at);
            }
        }
        check(&DOCUMENT, "");
    }

    #[test]
    fn every_code_is_documented_with_an_operation() {
        // Unknown methods belong to no operation.
        for code in Code::ALL.iter().filter(|code| **code != Code::MethodNotAllowed) {
            let mut errors = ROUTES.iter().flat_map(|route| route.errors);
            assert!(errors.any(|errors| errors.contains(code)), "{}", code.name());
        }
    }

    #[test]
    fn every_reference_has_a_schema() {
        let text = text();
        let mut refs = 0;
        for (at, start) in text.match_indices("#/components/schemas/") {
            let name = text[at + start.len()..].split('"').next().unwrap();
            let schema = &DOCUMENT["components"]["schemas"][name];
            assert!(schema.is_object(), "{name} is missing");
            refs += 1;
        }
        assert!(refs > 20, "only {refs} references were found");
    }

    #[test]
    fn every_example_matches_its_schema() {
        let mut seen = 0;
        for (name, schema) in DOCUMENT["components"]["schemas"].as_object().unwrap() {
            if let Some(example) = schema.get("example") {
                let mut schema = schema.clone();
                schema["components"] = DOCUMENT["components"].clone();
                let validator = jsonschema::validator_for(&schema).unwrap();
                assert!(validator.is_valid(example), "{name}");
                seen += 1;
            }
        }
        assert!(seen >= 5, "only {seen} examples");
    }
}
