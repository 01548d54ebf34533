//! Loads scripts into a server, also into a full one.
//!
//! From 9.2 on, Valkey refuses `SCRIPT LOAD` above `maxmemory`, although holders must still renew and release. It also
//! keeps each script that it has run. So each is then run once with `EVAL_RO`, without keys or arguments. That call fails
//! or finds nothing, and the server lets it write nothing.
//!
//! Invariant: only that refusal causes `EVAL_RO`. Redis 6.2 lacks the command, and users need no permission for it elsewhere.

use redis::aio::MultiplexedConnection;
use redis::{Arg, Pipeline, RedisResult, Script, Value};

const REFUSAL: &str = "the server is above maxmemory and refuses SCRIPT LOAD, so holders can neither renew nor release: \
     give the user +eval_ro";

/// Loads these scripts in one write, or in two if the server is full.
pub(crate) async fn load(
    redis: &mut MultiplexedConnection,
    scripts: &[&Script],
) -> RedisResult<()> {
    if scripts.is_empty() {
        return Ok(());
    }
    let mut loads = Pipeline::new();
    for script in scripts {
        loads.load_script(script);
    }
    let answers = redis.send_packed_commands(&loads, 0, loads.len()).await?;
    if !answers.iter().any(|answer| has_code(answer, "OOM")) {
        return answers.into_iter().try_for_each(|answer| answer.extract_error().map(drop));
    }
    let mut runs = Pipeline::new();
    for command in loads.cmd_iter() {
        // A `Script` shows its code only as the last word of this command.
        if let Some(Arg::Simple(code)) = command.args_iter().last() {
            runs.cmd("EVAL_RO").arg(code).arg(0);
        }
    }
    let hashes: Vec<_> = scripts.iter().map(|script| script.get_hash()).collect();
    runs.cmd("SCRIPT").arg("EXISTS").arg(hashes);
    let answers = redis.send_packed_commands(&runs, 0, runs.len()).await?;
    let is_refused = match answers.last().and_then(Value::as_sequence) {
        Some(present) => present.contains(&Value::Int(0)),
        // The user may not ask which scripts the server has.
        None => answers.first().is_some_and(|answer| has_code(answer, "NOPERM")),
    };
    if is_refused {
        return Err(redis::make_extension_error("OOM".to_owned(), Some(REFUSAL.to_owned())));
    }
    Ok(())
}

fn has_code(answer: &Value, code: &str) -> bool {
    matches!(answer, Value::ServerError(error) if error.code() == code)
}
