//! Lists the public API of a crate, from the JSON of rustdoc.
//!
//! The crate public-api writes a line for each item. Before that, each type gets a name that does not
//! depend on private modules. More lines state what users may rely on although no item says so: all
//! members of an exhaustive type, and all required items of a trait.

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};

use serde_json::{Value, json};

use crate::Result;
use crate::listing::Lines;

/// The version of rustdoc's JSON that public-api reads. It is that of Rust 1.95.
const FORMAT: u64 = 57;
/// Auto traits that stable Rust can't name.
const UNSTABLE_TRAITS: [&str; 3] = ["Freeze", "UnsafeUnpin", "StructuralPartialEq"];
const KINDS: [&str; 4] = ["struct", "enum", "union", "trait"];

pub struct Api {
    path: PathBuf,
    json: Value,
}

impl Api {
    pub fn read(path: &Path) -> Result<Self> {
        let text = fs::read(path).map_err(|error| format!("{}: {error}", path.display()))?;
        let mut api = Self { path: path.to_owned(), json: serde_json::from_slice(&text)? };
        let format = &api.json["format_version"];
        if format != FORMAT {
            return Err(format!(
                "The Rust API was not checked: this toolchain's rustdoc writes JSON of format \
                 {format}, and this tool reads format {FORMAT}.\nEither use Rust 1.95, or update \
                 the tool: in testing/releases/interfaces/Cargo.toml, choose the version of public-api that \
                 depends on rustdoc-types 0.{format}, and set FORMAT in testing/releases/interfaces/src/rust.rs."
            )
            .into());
        }
        api.simplify();
        Ok(api)
    }

    /// The listing for a release of this crate.
    pub fn promised(&self) -> Result<Lines> {
        self.lines(&Lines::new())
    }

    /// The lines that this crate fulfils, with the names of types that a release used.
    pub fn offered(&self, release: &Lines) -> Result<Lines> {
        let mut lines = self.lines(release)?;
        let plain = lines.iter().map(|line| line.replacen("pub const fn ", "pub fn ", 1));
        lines.extend(plain.collect::<Vec<_>>());
        Ok(lines)
    }

    fn item(&self, id: &Value) -> &Value {
        &self.json["index"][id.to_string()]
    }

    /// Removes what is not part of the API, and treats an alias of a type like a re-export.
    fn simplify(&mut self) {
        let mut index = self.json["index"].as_object().cloned().unwrap_or_default();
        // Deprecated names are hidden from the documentation, and still promised.
        index.retain(|_, item| !is_hidden(item) || !item["deprecation"].is_null());
        index.retain(|_, item| {
            let block = &item["inner"]["impl"];
            let name = block["trait"]["path"].as_str().unwrap_or_default();
            block["is_negative"] != true && !UNSTABLE_TRAITS.contains(&name)
        });
        for item in index.values_mut() {
            let target = &item["inner"]["type_alias"]["type"]["resolved_path"];
            let arguments = list(&target["args"]["angle_bracketed"]["args"]);
            let is_same = arguments.iter().all(|argument| argument["type"]["generic"].is_string());
            if is_same && !self.item(&target["id"]).is_null() {
                let (name, id) = (&item["name"], &target["id"]);
                item["inner"] =
                    json!({"use": {"source": "", "name": name, "id": id, "is_glob": false}});
            }
            let fields = item["inner"]["struct"]["kind"]["tuple"].as_array();
            if fields.is_some_and(|fields| !fields.is_empty() && fields.iter().all(Value::is_null))
            {
                // Users can't see whether private fields have names.
                item["inner"]["struct"]["kind"] =
                    json!({"plain": {"fields": [], "has_stripped_fields": true}});
            }
            // The methods of a trait are listed with the trait.
            if !item["inner"]["impl"]["trait"].is_null() {
                let members = &mut item["inner"]["impl"]["items"];
                let is_type = |id: &&Value| self.item(id)["inner"]["function"].is_null();
                *members = list(members).iter().filter(is_type).cloned().collect();
            }
        }
        self.json["index"] = index.clone().into();
        // public-api does not follow the re-export of such an alias.
        for item in index.values_mut() {
            let alias = &self.item(&item["inner"]["use"]["id"])["inner"]["use"];
            if !alias.is_null() {
                item["inner"]["use"]["id"] = alias["id"].clone();
            }
        }
        self.json["index"] = index.into();
    }

    fn lines(&self, release: &Lines) -> Result<Lines> {
        let root = self.item(&self.json["root"]);
        let mut types = BTreeMap::new();
        self.find_types(root, text(&root["name"]), &mut types);
        let declared: BTreeSet<_> = release.iter().filter_map(|line| declared_type(line)).collect();
        let mut names = BTreeMap::new();
        let mut lines = Lines::new();
        for (id, paths) in types {
            let rank = |path: &String| {
                (!declared.contains(path.as_str()), path.matches("::").count(), path.clone())
            };
            let name = paths.into_iter().min_by_key(rank).unwrap_or_default();
            self.closed_sets(self.item(&id.into()), &name, &mut lines);
            names.insert(id, name);
        }
        let mut json = self.json.clone();
        self.rename(&mut json["index"], &names);
        let renamed = self.path.with_extension("renamed.json");
        fs::write(&renamed, json.to_string())?;
        let api = public_api::Builder::from_rustdoc_json(&renamed).omit_blanket_impls(true).build();
        fs::remove_file(renamed)?;
        let api = api?;
        let items = api.items().map(|item| item.to_string().replace("#[non_exhaustive] ", ""));
        lines.extend(items.filter(|line| !line.starts_with("impl") || line.contains(" for ")));
        Ok(lines)
    }

    /// Collects all public paths of each type and trait in a module.
    fn find_types(&self, module: &Value, path: &str, found: &mut BTreeMap<u64, Vec<String>>) {
        for id in list(&module["inner"]["module"]["items"]) {
            let member = self.item(id);
            let import = &member["inner"]["use"];
            let (item, name) = match import {
                Value::Null => (member, &member["name"]),
                _ => (self.item(&import["id"]), &import["name"]),
            };
            let inner = format!("{path}::{}", text(name));
            if import["is_glob"] == true {
                self.find_types(item, path, found);
            } else if KINDS.iter().any(|kind| !item["inner"][kind].is_null()) {
                found.entry(item["id"].as_u64().unwrap_or_default()).or_default().push(inner);
            } else {
                self.find_types(item, &inner, found);
            }
        }
    }

    /// Adds a line for each set of members that can't grow without breaking a match, a literal or an
    /// implementation of a trait.
    fn closed_sets(&self, item: &Value, name: &str, lines: &mut Lines) {
        let inner = &item["inner"];
        let names = |ids: &[Value]| {
            let names: BTreeSet<_> = ids.iter().map(|id| text(&self.item(id)["name"])).collect();
            Vec::from_iter(names).join(", ")
        };
        if !inner["trait"].is_null() {
            let mut required = list(&inner["trait"]["items"]).to_vec();
            required.retain(|id| is_required(&self.item(id)["inner"]));
            lines.insert(format!("required items of {name}: {{{}}}", names(&required)));
            if inner["trait"]["is_dyn_compatible"] == true {
                lines.insert(format!("dyn {name}"));
            }
            return;
        }
        for variant in list(&inner["enum"]["variants"]).iter().map(|id| self.item(id)) {
            self.closed_sets(variant, &format!("{name}::{}", text(&variant["name"])), lines);
        }
        let (of_struct, of_variant) = (&inner["struct"]["kind"], &inner["variant"]["kind"]);
        let kind = if of_struct.is_null() { of_variant } else { of_struct };
        let fields = if of_struct.is_null() { &kind["struct"] } else { &kind["plain"] };
        let members = match (&inner["enum"], kind) {
            _ if list(&item["attrs"]).contains(&json!("non_exhaustive")) => return,
            (Value::Object(inner), _) => names(list(&inner["variants"])),
            _ if fields["has_stripped_fields"] == false => names(list(&fields["fields"])),
            (_, Value::String(_)) => "()".to_owned(),
            _ if kind["tuple"].is_array() && !list(&kind["tuple"]).contains(&Value::Null) => {
                format!("({})", names(list(&kind["tuple"])))
            }
            _ => return,
        };
        lines.insert(format!("all members of {name}: {{{members}}}"));
    }

    /// Names each type of this crate by one public path, and each other type without its modules.
    fn rename(&self, json: &mut Value, names: &BTreeMap<u64, String>) {
        if json["path"].is_string()
            && let Some(id) = json["id"].as_u64()
        {
            let path = list(&self.json["paths"][id.to_string()]["path"]);
            let name = names.get(&id).cloned().or_else(|| {
                let (owner, name) = (text(path.first()?), text(path.last()?));
                let is_standard = ["core", "alloc", "std"].contains(&owner);
                Some(if is_standard { name.to_owned() } else { format!("{owner}::{name}") })
            });
            if let Some(name) = name {
                // For an unknown id, public-api writes the path as it is.
                (json["path"], json["id"]) = (name.into(), u32::MAX.into());
            }
        }
        match json {
            Value::Array(all) => all.iter_mut().for_each(|json| self.rename(json, names)),
            Value::Object(all) => all.values_mut().for_each(|json| self.rename(json, names)),
            _ => {}
        }
    }
}

/// The path of the type or trait that a line declares.
fn declared_type(line: &str) -> Option<&str> {
    let (kind, rest) = line.strip_prefix("pub ")?.split_once(' ')?;
    let path = rest.split(['<', '(', ' ']).next()?.trim_end_matches(':');
    KINDS.contains(&kind).then_some(path)
}

fn is_hidden(item: &Value) -> bool {
    // A re-export can't be deprecated, so a hidden one may be an old name.
    item["inner"]["use"].is_null()
        && list(&item["attrs"]).iter().any(|attribute| attribute["other"] == "#[doc(hidden)]")
}

/// Whether an item of a trait has no default.
fn is_required(item: &Value) -> bool {
    item["function"]["has_body"] == false
        || (item["assoc_type"].is_object() && item["assoc_type"]["type"].is_null())
        || (item["assoc_const"].is_object() && item["assoc_const"]["value"].is_null())
}

fn list(json: &Value) -> &[Value] {
    json.as_array().map_or(&[], Vec::as_slice)
}

fn text(json: &Value) -> &str {
    json.as_str().unwrap_or_default()
}
