//! Runs the scripts that the client loads, in Lua 5.1 as Redis does.

use std::collections::BTreeMap;
use std::sync::Arc;

use mlua::{Function, Lua, RegistryKey, Value, Variadic};

use super::Answer;

/// The part of Redis's API that needs no data.
const API: &str = "
    redis = {LOG_WARNING = 3, log = function() end}
    function redis.call(...)
      local reply = redis.pcall(...)
      if type(reply) == 'table' and reply.err then error(reply.err) end
      return reply
    end";

pub(super) struct Scripts {
    lua: Lua,
    /// The first line of each script and its function, by its hash.
    loaded: BTreeMap<String, (Arc<str>, RegistryKey)>,
}

impl Default for Scripts {
    fn default() -> Self {
        // Scripts must not catch the panic about an unknown command.
        let options = mlua::LuaOptions::new().catch_rust_panics(false);
        let lua = Lua::new_with(mlua::StdLib::ALL_SAFE, options).unwrap();
        lua.load(API).exec().unwrap();
        {
            let sha1hex = lua.create_function(|_, text: String| Ok(sha1(&text))).unwrap();
            let redis: mlua::Table = lua.globals().get("redis").unwrap();
            redis.set("sha1hex", sha1hex).unwrap();
        }
        Self { lua, loaded: BTreeMap::new() }
    }
}

impl Scripts {
    /// Returns the script's hash.
    pub(super) fn load(&mut self, code: &str) -> String {
        let hash = sha1(code);
        self.loaded.entry(hash.clone()).or_insert_with(|| {
            let title = code.lines().next().unwrap();
            let chunk = self.lua.load(code).set_name(title);
            let function = self.lua.create_registry_value(chunk.into_function().unwrap());
            (title.into(), function.unwrap())
        });
        hash
    }

    pub(super) fn title(&self, hash: &str) -> Option<&Arc<str>> {
        self.loaded.get(hash).map(|(title, _)| title)
    }

    /// Runs a script that is loaded. Panics if it fails, since no other application writes to these servers.
    pub(super) fn run(
        &self,
        hash: &str,
        (keys, args): (&[&str], &[&str]),
        mut execute: impl FnMut(&[&str]) -> Answer,
    ) -> Answer {
        let (lua, globals) = (&self.lua, self.lua.globals());
        let answer = lua.scope(|scope| {
            // Numbers become texts as in Redis: Lua itself would keep only 14 digits.
            let call = scope.create_function_mut(|lua, words: Variadic<Value>| {
                let words: Vec<_> = words.iter().map(word).collect();
                let words: Vec<_> = words.iter().map(String::as_str).collect();
                to_lua(lua, execute(&words))
            })?;
            globals.get::<mlua::Table>("redis")?.set("pcall", call)?;
            globals.set("KEYS", keys.to_vec())?;
            globals.set("ARGV", args.to_vec())?;
            let script: Function = lua.registry_value(&self.loaded[hash].1)?;
            from_lua(script.call(())?)
        });
        answer.unwrap_or_else(|error| panic!("{keys:?} {args:?}: {error}"))
    }
}

pub(super) fn sha1(text: &str) -> String {
    sha1_smol::Sha1::from(text).digest().to_string()
}

fn word(value: &Value) -> String {
    match value {
        Value::String(text) => text.to_str().unwrap().to_owned(),
        Value::Integer(number) => number.to_string(),
        Value::Number(number) => number.to_string(),
        other => panic!("an argument of a command is {other:?}"),
    }
}

fn to_lua(lua: &Lua, answer: Answer) -> mlua::Result<Value> {
    Ok(match answer {
        Answer::Nil => Value::Boolean(false),
        Answer::Int(number) => Value::Integer(number),
        Answer::Text(text) => Value::String(lua.create_string(text)?),
        Answer::Status(status) => Value::Table(lua.create_table_from([("ok", status)])?),
        Answer::Error(error) => Value::Table(lua.create_table_from([("err", error)])?),
        Answer::All(all) | Answer::Push(all) => {
            // One by one, since Rust can refer to only 8,000 values of Lua at a time.
            let table = lua.create_table()?;
            for answer in all {
                table.raw_push(to_lua(lua, answer)?)?;
            }
            Value::Table(table)
        }
    })
}

fn from_lua(value: Value) -> mlua::Result<Answer> {
    Ok(match value {
        Value::Nil | Value::Boolean(false) => Answer::Nil,
        Value::Boolean(true) => Answer::Int(1),
        Value::Integer(number) => Answer::Int(number),
        #[expect(clippy::cast_possible_truncation, reason = "Redis drops the fraction, too")]
        Value::Number(number) => Answer::Int(number as i64),
        Value::String(text) => Answer::text(&*text.to_str()?),
        Value::Table(table) => match (table.get("err")?, table.get("ok")?) {
            (Some(error), _) => Answer::Error(error),
            (_, Some(status)) => Answer::Status(status),
            _ => {
                let all = table.sequence_values().map(|value| from_lua(value?));
                Answer::All(all.collect::<mlua::Result<_>>()?)
            }
        },
        other => panic!("a script returns {other:?}"),
    })
}
