//! The OpenAPI document as a web page, at `/docs`.
//!
//! The page is one response and loads nothing else. Viewers such as Swagger UI would add megabytes of script to
//! the program.

use std::fmt::Write as _;
use std::sync::LazyLock;

use hyper::StatusCode;
use hyper::header::{self, HeaderValue};
use ring::digest::{SHA256, digest};
use serde_json::Value;

use super::{DOCUMENT, JSON};
use crate::problem::Answer;
use crate::routes::{KEY, ROUTES, Route};

const STYLE: &str = include_str!("page.css");
/// Puts the address of this proxy into the examples.
const SCRIPT: &str =
    "for (const url of document.querySelectorAll('.url')) url.textContent = location.origin;";

const NOTES: &str = "<p>The <code>uuid</code> of a lock is its owner, and a secret: it is enough to release the lock. \
    It may end in <code>#</code> and a note, as in <code>my-uuid#web-1 import</code>. Others see the note as the \
    holder's name, and never the part before the first <code>#</code>. Send the whole <code>uuid</code>, with its \
    note, to extend or release the lock.</p>";

/// The response to `GET /docs`.
pub(crate) fn answer() -> Answer {
    static ANSWER: LazyLock<Answer> = LazyLock::new(|| {
        let hash =
            |text: &str| data_encoding::BASE64.encode(digest(&SHA256, text.as_bytes()).as_ref());
        let (script, style) = (hash(SCRIPT), hash(STYLE));
        let policy = format!(
            "default-src 'none'; script-src 'sha256-{script}'; style-src 'sha256-{style}'; \
             img-src data:; base-uri 'none'; form-action 'none'; frame-ancestors 'none'"
        );
        let policy = HeaderValue::try_from(policy).expect("Base64 is visible ASCII");
        let mut answer = Answer::typed(StatusCode::OK, "text/html; charset=utf-8", page());
        answer.headers.extend([
            (header::CONTENT_SECURITY_POLICY, policy),
            (header::REFERRER_POLICY, HeaderValue::from_static("no-referrer")),
            (header::X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff")),
        ]);
        answer
    });
    ANSWER.clone()
}

fn page() -> String {
    let about = prose(&DOCUMENT["info"]["description"]);
    let (mut links, mut sections) = (String::new(), String::new());
    for route in &ROUTES {
        let (id, Route { method, path, .. }): (&str, _) = (route.operation.into(), route);
        let _ = writeln!(links, r##"<li><a href="#{id}">{method} {path}</a></li>"##);
        let _ = writeln!(sections, r#"<section id="{id}">{}</section>"#, operation(route));
    }
    for (name, schema) in entries(&DOCUMENT["components"]["schemas"]) {
        let (about, fields) = (prose(&schema["description"]), fields(schema));
        let _ = writeln!(
            sections,
            r#"<section id="schema-{name}"><h2>{name}</h2><p>{about}</p>{fields}</section>"#
        );
    }
    format!(
        r#"<!doctype html>
<html lang="en">
<meta charset="utf-8">
<meta name="viewport" content="width=device-width, initial-scale=1">
<title>everlock HTTP API</title>
<link rel="icon" href="data:,">
<style>{STYLE}</style>
<main>
<h1>everlock HTTP API</h1>
<p>{about}</p>
<p>For programs: <a href="openapi.json">openapi.json</a></p>
<nav aria-label="Operations"><ul>{links}</ul></nav>
<section id="notes"><h2>Owners and notes</h2>{NOTES}</section>
{sections}</main>
<script>{SCRIPT}</script>
</html>
"#
    )
}

fn operation(route: &Route) -> String {
    let Route { method, path, .. } = route;
    let operation = &DOCUMENT["paths"][path][method.as_str().to_lowercase()];
    let (summary, about) = (prose(&operation["summary"]), prose(&operation["description"]));
    let mut html = format!("<h2>{method} {path}<small>{summary}</small></h2><p>{about}</p>");
    let request = referred(&operation["requestBody"]["content"][JSON]["schema"]);
    let request = request.map(|name| &DOCUMENT["components"]["schemas"][name]);
    let _ = write!(html, "<pre>{}</pre>", curl(route, request));
    if route.errors.contains(&KEY) {
        html += "<p>If the proxy requires API keys, add \
                 <code>--oauth2-bearer \"$EVERLOCK_API_KEY\"</code>.</p>";
    }
    if let Some(request) = request {
        let _ = write!(html, "<h3>Request</h3>{}", fields(request));
    }
    html += "<h3>Responses</h3><dl>";
    for (status, response) in entries(&operation["responses"]) {
        let body = kind(&response["content"][JSON]["schema"]);
        let about = prose(&response["description"]);
        let _ = write!(html, "<dt>{status}<small>{body}</small></dt><dd>{about}");
        for (name, header) in entries(&response["headers"]) {
            if name != "x-request-id" {
                let about = prose(&header["description"]);
                let _ = write!(html, "<small>Header <code>{name}</code>: {about}</small>");
            }
        }
        html += "</dd>";
    }
    html + "</dl>"
}

/// An example for a shell.
fn curl(route: &Route, request: Option<&Value>) -> String {
    let url = prose(&DOCUMENT["servers"][0]["url"]);
    let mut line = format!(r#"curl <span class="url">{url}</span>{}"#, route.path);
    if !["GET", "POST"].contains(&route.method.as_str()) {
        let _ = write!(line, " --request {}", route.method);
    }
    if let Some(request) = request {
        let _ = write!(line, " --json '{}'", escaped(&request["example"].to_string()));
    }
    line
}

/// The fields of an object, or the values of a string.
fn fields(schema: &Value) -> String {
    if let Some(values) = schema["x-extensible-enum"].as_array() {
        let values = values.iter().map(|value| format!("<code>{}</code>", prose(value)));
        return format!("<p>{}</p>", values.collect::<Vec<_>>().join(", "));
    }
    let mut html = "<dl>".to_owned();
    for (name, field) in entries(&schema["properties"]) {
        let mut facts = vec![kind(field)];
        let mut required = schema["required"].as_array().into_iter().flatten();
        facts.extend(required.any(|other| other == name).then(|| "required".to_owned()));
        for fact in ["minimum", "maximum", "maxItems", "default"] {
            facts.extend(field.get(fact).map(|value| format!("{fact} {value}")));
        }
        if ["uuid", "note"].contains(&name.as_str()) {
            facts.push(r##"see <a href="#notes">notes</a>"##.to_owned());
        }
        let (facts, about) = (facts.join(", "), prose(&field["description"]));
        let _ = write!(html, "<dt><code>{name}</code><small>{facts}</small></dt><dd>{about}</dd>");
    }
    html + "</dl>"
}

/// The type of a schema, or a link to it.
fn kind(schema: &Value) -> String {
    if let Some(name) = referred(schema) {
        return format!(r##"<a href="#schema-{name}">{name}</a>"##);
    }
    let one = |name: &Value| match (name.as_str(), &schema["additionalProperties"]) {
        (Some("array"), _) => format!("array of {}", kind(&schema["items"])),
        (Some("object"), values @ Value::Object(_)) => format!("object of {}", kind(values)),
        _ => prose(name),
    };
    match &schema["type"] {
        Value::Array(types) => types.iter().map(one).collect::<Vec<_>>().join(" or "),
        name => one(name),
    }
}

fn referred(schema: &Value) -> Option<&str> {
    schema["$ref"].as_str()?.rsplit('/').next()
}

fn entries(object: &Value) -> impl Iterator<Item = (&String, &Value)> {
    object.as_object().into_iter().flatten()
}

/// A description as HTML. Text between backticks is code.
fn prose(text: &Value) -> String {
    let text = escaped(text.as_str().unwrap_or_default());
    let parts = text.split('`').enumerate();
    let html = |(at, part): (usize, &str)| match at % 2 {
        0 => part.to_owned(),
        _ => format!("<code>{part}</code>"),
    };
    parts.map(html).collect()
}

fn escaped(text: &str) -> String {
    text.replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_page_has_every_operation_and_field_and_its_links_have_targets() {
        let page = page();
        for route in &ROUTES {
            assert!(page.contains(&format!("<h2>{} {}<", route.method, route.path)));
        }
        let schemas = entries(&DOCUMENT["components"]["schemas"]);
        let fields: Vec<_> =
            schemas.flat_map(|(_, schema)| entries(&schema["properties"])).collect();
        assert!(fields.len() > 50);
        for (name, _) in fields {
            assert!(page.contains(&format!("<dt><code>{name}</code>")), "{name}");
        }
        for link in page.split("href=\"#").skip(1) {
            let id = link.split('"').next().unwrap();
            assert!(page.contains(&format!("id=\"{id}\"")), "{id}");
        }
    }

    #[test]
    fn lists_and_maps_have_the_type_of_their_items() {
        let schemas = &DOCUMENT["components"]["schemas"];
        let field = |schema: &str, name: &str| kind(&schemas[schema]["properties"][name]);
        assert_eq!(field("AcquireRequest", "also"), "array of string or null");
        assert_eq!(field("AcquireResponse", "fencingTokens"), "object of integer");
        let link = r##"<a href="#schema-ListedLock">ListedLock</a>"##;
        assert_eq!(field("ListResponse", "locks"), format!("array of {link}"));
    }

    #[test]
    fn descriptions_stay_text() {
        assert_eq!(prose(&"a <b> & `<c>`".into()), "a &lt;b&gt; &amp; <code>&lt;c&gt;</code>");
    }
}
