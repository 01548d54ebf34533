//! Scripts for the nodes, with keys that get the prefix of each node.
//!
//! Invariant: a script declares all keys that it uses, so it runs in one hash slot. The last one is the marker.

use everlock::internal::{DataNode, NEWEST_FORMAT};
use redis::aio::MultiplexedConnection;
use redis::{FromRedisValue, RedisResult, ScriptInvocation, ToRedisArgs};

const MARKER: &str = "everlock~marker";

/// A script that fails on nodes of a newer format, where its keys may have another meaning.
pub(super) fn script(code: &str) -> Script {
    let head = include_str!("scripts/format.lua").replace("FORMAT", &NEWEST_FORMAT.to_string());
    Script(redis::Script::new(&(head + code)))
}

pub(super) struct Script(redis::Script);

/// A script with its keys and arguments.
pub(super) struct Call {
    script: &'static Script,
    keys: Vec<String>,
    args: Vec<Vec<u8>>,
}

impl Script {
    pub(super) fn call(&'static self) -> Call {
        Call { script: self, keys: Vec::new(), args: Vec::new() }
    }

    pub(super) fn key(&'static self, key: impl Into<String>) -> Call {
        Call { keys: vec![key.into()], ..self.call() }
    }

    pub(super) fn arg(&'static self, arg: impl ToRedisArgs) -> Call {
        Call { args: arg.to_redis_args(), ..self.call() }
    }
}

impl Call {
    pub(super) fn key(&mut self, key: impl Into<String>) -> &mut Self {
        self.keys.push(key.into());
        self
    }

    pub(super) fn arg(&mut self, arg: impl ToRedisArgs) -> &mut Self {
        arg.write_redis_args(&mut self.args);
        self
    }

    /// Runs the script on a connection to this node.
    pub(super) async fn run<T: FromRedisValue>(
        &self,
        node: &DataNode,
        connection: &mut MultiplexedConnection,
    ) -> RedisResult<T> {
        let invocation = self.on(node);
        match invocation.invoke_async(connection).await {
            // A full server may have refused the redis crate's way to load the script.
            Err(error) if error.code() == Some("OOM") => {}
            response => return response,
        }
        DataNode::load(connection, &self.script.0).await?;
        invocation.invoke_async(connection).await
    }

    fn on(&self, node: &DataNode) -> ScriptInvocation<'static> {
        let mut invocation = self.script.0.prepare_invoke();
        for key in self.keys.iter().map(String::as_str).chain([MARKER]) {
            invocation.key(node.key(key));
        }
        for arg in &self.args {
            invocation.arg(arg.as_slice());
        }
        invocation
    }
}
