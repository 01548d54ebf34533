//! Lists what only a running proxy shows: admin routes, metrics, and the output of commands with `--json`.
//! The proxy has three Redis nodes and API keys.

use std::net::{SocketAddr, TcpListener};
use std::process::Stdio;

use serde_json::Value;

use super::servers::{Server, free_address, request, wait_until};
use super::{Program, add_fields, hinted};
use crate::Result;
use crate::listing::Lines;

const SECRETS: (&str, &str) = ("EVERLOCK_API_KEY_SECRETS", "0123456789abcdef0123456789abcdef");
const TOKEN: &str = "fedcba9876543210fedcba9876543210";
/// Labels whose values depend on the machine or on timing.
const OPEN_LABELS: [&str; 5] = ["node", "le", "version", "revision", "http_response_status_code"];
/// After this many holds, the proxy suggests settings for a key.
const HOLDS: usize = 100;

struct Session<'a> {
    program: &'a Program,
    api: SocketAddr,
    admin: SocketAddr,
    key: String,
    lines: Lines,
}

pub fn list(program: &Program, hints: &Lines) -> Result<Lines> {
    let servers = (0..3).map(|_| Server::redis(&program.folder));
    let mut servers = servers.collect::<Result<Vec<_>>>()?;
    let nodes = servers.iter().map(|(_, address)| format!("--node redis://{address}"));
    let nodes = nodes.collect::<Vec<_>>().join(" ");
    let (api, admin) = (free_address()?, free_address()?);
    let mut session = Session { program, api, admin, key: String::new(), lines: Lines::new() };
    session.run("cluster init", &nodes)?;
    let issued = session.run("keys issue", "--json --identity tenant")?;
    issued["apiKey"].as_str().ok_or("no API key was issued")?.clone_into(&mut session.key);

    let mut serve = program.command(&format!(
        "serve {nodes} --listen {api} --admin-listen {admin} --auth keys --node-timeout 10s \
         --log-level error"
    ));
    // Some metrics only exist with traces. None is sampled, so the collector needs no answers.
    let collector = TcpListener::bind("127.0.0.1:0")?;
    serve.env("OTEL_TRACES_SAMPLER", "always_off");
    serve.env("OTEL_EXPORTER_OTLP_ENDPOINT", format!("http://{}", collector.local_addr()?));
    let mut proxy = Server::start(serve.envs([SECRETS, ("EVERLOCK_ADMIN_TOKEN", TOKEN)]))?;
    proxy.wait_for(api)?;
    proxy.wait_for(admin)?;
    wait_until("the proxy is ready", || Ok(request(api, "GET /readyz", "", "")?.0 == 200))?;

    session.use_locks("through a proxy", &format!("--base-url http://{api}"))?;
    session.use_locks("on nodes", &format!("{nodes} --node-timeout 10s"))?;
    session.environment(&nodes)?;
    session.fail_in_each_way()?;
    session.send_requests()?;
    session.run("tune", &format!("--json --url http://{admin}"))?;
    session.admin_routes(hints)?;
    session.metrics()?;
    session.run("cluster status", &format!("--json {nodes}"))?;
    session.run("keys revoke", &format!("--json {nodes} {}", session.key))?;
    servers.pop();
    session.run("cluster status", &format!("--json {nodes}"))?;
    Ok(session.lines)
}

impl Session<'_> {
    /// Runs the command, and lists the fields of its output and the exit code of an error. A text in
    /// brackets distinguishes the uses of a command.
    fn run(&mut self, name: &str, arguments: &str) -> Result<Value> {
        let command = name.split('(').next().unwrap_or(name);
        let mut command = self.program.command(&format!("{command} {arguments}"));
        command.envs([SECRETS, ("EVERLOCK_ADMIN_TOKEN", TOKEN)]);
        if arguments.contains("--base-url") {
            command.env("EVERLOCK_API_KEY", &self.key);
        }
        let output = command.stderr(Stdio::null()).output()?;
        let json = serde_json::from_slice(&output.stdout).unwrap_or(Value::Null);
        add_fields(&mut self.lines, &format!("output everlock {name} "), &json);
        if let (Some(code), Some(exit)) = (json["code"].as_str(), output.status.code()) {
            self.lines.insert(format!("error everlock {name}: {code}, exit code {exit}"));
        }
        Ok(json)
    }

    fn use_locks(&mut self, way: &str, flags: &str) -> Result<()> {
        let steps = [
            ("acquire", "k --uuid a --lease 1m"),
            ("acquire", "k --uuid b --wait 0s"),
            ("acquire", "k --uuid b --wait 0s --fifo"),
            ("acquire", "k --lease 1h"),
            ("acquire", "free --also k --wait 0s"),
            ("acquire", "noted --note text --lease 1m"),
            ("acquire", "one --also two"),
            ("acquire", "permits --permits 2"),
            ("status", "noted"),
            ("extend", "k --uuid a --lease 1m"),
            ("extend", "k --uuid b --lease 1m"),
            ("release", "k --uuid b"),
            ("release", "k --uuid a"),
            ("release", "k --uuid a"),
            ("extend", "k --uuid a --lease 1m"),
        ];
        for (command, arguments) in steps {
            self.run(&format!("{command} ({way})"), &format!("--json {flags} {arguments}"))?;
        }
        Ok(())
    }

    /// Lists the variables that the command under a lock gets.
    fn environment(&mut self, nodes: &str) -> Result<()> {
        for lock in ["env", "env --also other", "env-permits --permits 2"] {
            let text = self
                .program
                .text(&format!("lock {nodes} --node-timeout 10s {lock} -- /usr/bin/env"))?;
            let names = text.lines().filter_map(|line| Some(line.split_once('=')?.0));
            let names = names.filter(|name| name.starts_with("EVERLOCK_"));
            self.lines.extend(names.map(|name| format!("environment everlock lock {name}")));
        }
        Ok(())
    }

    /// Causes errors that only the command line has.
    fn fail_in_each_way(&mut self) -> Result<()> {
        let silent = TcpListener::bind("127.0.0.1:0")?;
        let silent = format!("--node redis://{} --node-timeout 10ms", silent.local_addr()?);
        self.run("release (no quorum)", &format!("k --json --uuid a {silent}"))?;
        self.run("release (bad URL)", "k --json --uuid a --node nonsense")?;
        self.run("tune (no admin listener)", &format!("--json --url http://{}", self.api))?;
        Ok(())
    }

    fn send_requests(&mut self) -> Result<()> {
        let lock = r#"{"key": "busy", "uuid": "a"}"#;
        for _ in 0..HOLDS {
            request(self.api, "POST /lock/acquire", &self.key, lock)?;
            request(self.api, "POST /lock/release", &self.key, lock)?;
        }
        request(self.api, "POST /lock/acquire", "wrong", lock)?;
        for route in ["GET /usage", "GET /healthz", "GET /readyz"] {
            let (_, body) = request(self.api, route, &self.key, "")?;
            add_fields(
                &mut self.lines,
                &format!("public body {route} "),
                &serde_json::from_str(&body)?,
            );
        }
        Ok(())
    }

    fn admin_routes(&mut self, hints: &Lines) -> Result<()> {
        for route in hinted(hints, "admin route ") {
            let (status, body) = request(self.admin, route, TOKEN, "")?;
            if ![404, 405].contains(&status) {
                self.lines.insert(format!("admin route {route}"));
            }
            if let (200, Ok(body)) = (status, serde_json::from_str(&body)) {
                add_fields(&mut self.lines, &format!("admin body {route} "), &body);
            }
        }
        Ok(())
    }

    fn metrics(&mut self) -> Result<()> {
        let (_, text) = request(self.admin, "GET /metrics", TOKEN, "")?;
        // The metrics of the process depend on the operating system.
        for line in text.lines().filter(|line| !line.contains("process_")) {
            if let Some(name_and_type) = line.strip_prefix("# TYPE ") {
                self.lines.insert(format!("metric {name_and_type}"));
            } else if let Some((name, labels)) = line.split_once('{')
                && !line.starts_with('#')
                && !name.ends_with("_bucket")
                && !name.ends_with("_sum")
            {
                for (label, value) in labels.split("\",").filter_map(|pair| pair.split_once("=\""))
                {
                    let value = value.split('"').next().unwrap_or(value);
                    self.lines.insert(format!("label {name} {label}"));
                    if !OPEN_LABELS.contains(&label) {
                        self.lines.insert(format!("label {name} {label}={value}"));
                    }
                }
            }
        }
        Ok(())
    }
}
