//! Lists the routes, fields, headers and error codes of an OpenAPI document. The proxy's tests check that
//! it behaves as its document says. The names of schemas are left out, since they are not sent.

use std::collections::BTreeSet;

use serde_json::Value;

use crate::listing::Lines;

pub fn list(document: &Value) -> Lines {
    let mut found = Found { document, lines: Lines::new() };
    for (path, methods) in entries(&document["paths"]) {
        for (method, operation) in entries(methods) {
            found.operation(&format!("{} {path}", method.to_uppercase()), operation);
        }
    }
    found.lines
}

struct Found<'a> {
    document: &'a Value,
    lines: Lines,
}

impl<'a> Found<'a> {
    fn operation(&mut self, route: &str, operation: &'a Value) {
        self.lines.insert(format!("route {route}"));
        let request =
            self.resolve(&operation["requestBody"]["content"]["application/json"]["schema"]);
        self.schema(&format!("request {route} "), request);
        if !request.is_null() {
            // A client breaks if a field becomes required.
            let required = items(&request["required"]).iter().filter_map(Value::as_str);
            let required: BTreeSet<_> = required.collect();
            self.lines.insert(format!("request {route} requires {required:?}"));
        }
        for (status, response) in entries(&operation["responses"]) {
            self.lines.insert(format!("status {route} {status}"));
            let headers = entries(&response["headers"]).map(|(name, _)| name.to_lowercase());
            self.lines.extend(headers.map(|name| format!("header {route} {name}")));
            let schema = &response["content"]["application/json"]["schema"];
            self.schema(&format!("response {route} "), schema);
        }
    }

    fn resolve(&self, schema: &'a Value) -> &'a Value {
        let pointer = schema["$ref"].as_str().and_then(|path| path.strip_prefix('#'));
        pointer.and_then(|pointer| self.document.pointer(pointer)).unwrap_or(schema)
    }

    fn schema(&mut self, path: &str, schema: &'a Value) {
        let schema = self.resolve(schema);
        for part in ["anyOf", "oneOf", "allOf"].iter().flat_map(|name| items(&schema[name])) {
            self.schema(path, part);
        }
        for (name, field) in entries(&schema["properties"]) {
            self.schema(&format!("{path}.{name}"), field);
        }
        if schema["items"].is_object() {
            self.schema(&format!("{path}[]"), &schema["items"]);
        }
        let types = items(&schema["type"]).iter().chain([&schema["type"]]);
        let types = types.filter_map(Value::as_str).filter(|_| !path.ends_with(' '));
        // A response may stop being null.
        let types = types.filter(|kind| *kind != "null" || path.starts_with("request"));
        self.lines.extend(types.map(|kind| format!("{path}: {kind}")));
        if path.ends_with(" .code") {
            let codes = items(&schema["enum"]).iter().chain(items(&schema["x-extensible-enum"]));
            self.lines.extend(codes.filter_map(Value::as_str).map(|code| format!("code {code}")));
        }
    }
}

fn entries(object: &Value) -> impl Iterator<Item = (&String, &Value)> {
    object.as_object().into_iter().flatten()
}

fn items(array: &Value) -> &[Value] {
    array.as_array().map_or(&[], Vec::as_slice)
}
