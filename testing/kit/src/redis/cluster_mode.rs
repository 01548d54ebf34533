//! A Redis Cluster: servers with `cluster-enabled yes`, which share the hash slots.
//!
//! All methods block until their change has taken effect. A server keeps its index, whatever its role is.

mod builder;
mod migration;
mod topology;

use std::process::{Command, Stdio};
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;

pub use self::builder::ClusterModeBuilder;
pub use self::migration::Migration;
use self::topology::Member;
use super::builder::RedisBuilder;
use super::program::program;
use super::replication::{addresses, ask, check_link, insist, wait_for};
use super::resp::ADMIN_USER;
use super::server::RedisServer;

/// Redis gives up a manual failover after five seconds.
const REPEAT_FAILOVER_AFTER: Duration = Duration::from_secs(6);

/// The variants of `CLUSTER FAILOVER`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Failover {
    /// The primary stops writing until the replica has caught up, so no write is lost.
    Coordinated,
    /// The replica is elected without its primary.
    Force,
    /// The replica takes the slots without an election.
    Takeover,
}

/// A Redis Cluster. For independent servers, see [`RedisCluster`](super::RedisCluster).
#[derive(Debug)]
pub struct ClusterMode {
    servers: Mutex<Vec<Arc<RedisServer>>>,
    /// The configuration of every server.
    template: RedisBuilder,
}

impl ClusterMode {
    /// Starts this many primaries, each with this many replicas.
    pub fn start(primaries: usize, replicas: usize) -> Self {
        Self::builder().primaries(primaries).replicas(replicas).start()
    }

    /// The configuration of another Redis Cluster.
    pub fn builder() -> ClusterModeBuilder {
        ClusterModeBuilder::default()
    }

    /// The URL for clients, with all servers, and with the password of the default user if there is one.
    pub fn url(&self) -> String {
        self.url_with(None)
    }

    /// The URL for a user of [`RedisBuilder::acl_user`].
    pub fn url_as(&self, user: &str, password: &str) -> String {
        self.url_with(Some((user, password)))
    }

    fn url_with(&self, login: Option<(&str, &str)>) -> String {
        let start = self.template.url_start("+cluster", login);
        format!("{start}{}", addresses(self.servers().iter().map(Arc::as_ref)))
    }

    /// The server with this index.
    pub fn server(&self, index: usize) -> Arc<RedisServer> {
        Arc::clone(&self.servers.lock()[index])
    }

    /// All servers. The first ones begin as the primaries.
    pub fn servers(&self) -> Vec<Arc<RedisServer>> {
        self.servers.lock().clone()
    }

    /// The id of a server in the Redis Cluster.
    pub fn id(&self, index: usize) -> String {
        self.members().swap_remove(index).id
    }

    /// The hash slot of a key.
    pub fn slot_of(&self, key: &str) -> u16 {
        let slot = insist(&self.running()[0], &["CLUSTER", "KEYSLOT", key]);
        slot.to_string().parse().expect("a slot is a number")
    }

    /// The primary of a slot. It may be down.
    pub fn primary_of(&self, slot: u16) -> usize {
        wait_for("owner of the slot", || {
            let owners = self.members().into_iter().enumerate().filter(|(_, it)| it.owns(slot));
            let newest = owners.max_by_key(|(_, owner)| owner.epoch);
            newest.map(|(index, _)| index).ok_or_else(|| format!("no server has slot {slot}"))
        })
    }

    /// The primaries, also those without slots.
    pub fn primaries(&self) -> Vec<usize> {
        let members = self.members();
        (0..members.len()).filter(|&index| members[index].primary.is_none()).collect()
    }

    /// The replicas of a primary.
    pub fn replicas_of(&self, primary: usize) -> Vec<usize> {
        let members = self.members();
        (0..members.len()).filter(|&index| members[index].follows(&members[primary])).collect()
    }

    /// The slots of a primary, in ascending order.
    pub fn slots_of(&self, primary: usize) -> Vec<u16> {
        self.members().swap_remove(primary).slots.into_iter().flatten().collect()
    }

    /// Promotes a replica of `primary` without losing a write, and returns its index.
    pub fn fail_over(&self, primary: usize) -> usize {
        self.fail_over_with(primary, Failover::Coordinated)
    }

    /// Promotes a replica of `primary`, waits for [`ClusterMode::settle`] and returns the replica's index.
    #[allow(
        clippy::disallowed_methods,
        reason = "waits for real processes, outside of any runtime"
    )]
    pub fn fail_over_with(&self, primary: usize, kind: Failover) -> usize {
        let index = self.replicas_of(primary).into_iter().find(|&i| self.server(i).is_running());
        let index = index.unwrap_or_else(|| panic!("server {primary} has no running replica"));
        let replica = self.server(index);
        let command: &[&str] = match kind {
            Failover::Coordinated => &["CLUSTER", "FAILOVER"],
            Failover::Force => &["CLUSTER", "FAILOVER", "FORCE"],
            Failover::Takeover => &["CLUSTER", "FAILOVER", "TAKEOVER"],
        };
        let mut sent: Option<Instant> = None;
        wait_for("failover", || {
            if replica.info("role").as_deref() == Some("master") {
                // Redis 7.0 may count the votes of the replica's last election, and revert that failover.
                self.check_settled()?;
                if self.primaries().contains(&index) {
                    return Ok(());
                }
            }
            if sent.is_none_or(|sent| sent.elapsed() > REPEAT_FAILOVER_AFTER) {
                ask(&replica, command)?;
                sent = Some(Instant::now());
            }
            Err(format!("server {index} is still a replica: {}", replica.log()))
        });
        index
    }

    /// Waits until a replica has replaced the killed or paused primary `old`, and returns its index.
    pub fn wait_for_failover(&self, old: usize) -> usize {
        let old_id = self.id(old);
        // Servers forget the slots and the replicas of a replaced primary, but its own file still has them.
        let file = self.server(old).dir().join("nodes.conf");
        let saved = std::fs::read_to_string(file).expect("a server saves its view");
        let saved = topology::parse(&saved).into_iter().find(|member| member.id == old_id);
        let slot = saved.and_then(|old| old.slots.first().map(|slots| *slots.start()));
        let slot = slot.unwrap_or_else(|| panic!("server {old} had no slots"));
        wait_for("failover", || {
            self.check_settled()?;
            let primary = self.primary_of(slot);
            if primary == old {
                Err(format!("server {old} is still a primary"))
            } else {
                Ok(primary)
            }
        })
    }

    /// Waits until all running servers agree on roles and slots and serve clients, and their replicas are
    /// in sync.
    pub fn settle(&self) {
        wait_for("agreement in the Redis Cluster", || self.check_settled());
    }

    /// Adds a primary without slots, and returns its index.
    pub fn add_primary(&self) -> usize {
        let index = self.add_server();
        self.settle();
        index
    }

    /// Adds a replica of `primary`, and returns its index.
    pub fn add_replica(&self, primary: usize) -> usize {
        let id = self.id(primary);
        let index = self.add_server();
        insist(&self.server(index), &["CLUSTER", "REPLICATE", &id]);
        self.settle();
        index
    }

    /// Runs `redis-cli --cluster COMMAND ADDRESS OPTIONS…` and returns its output. Panics if it fails. It
    /// does not support TLS.
    pub fn redis_cli(&self, command: &str, options: &[&str]) -> String {
        let output = Command::new(program().cli())
            .args(["--user", ADMIN_USER, "--pass", "-", "--no-auth-warning", "--cluster", command])
            .arg(self.running()[0].addr().to_string())
            .args(options)
            .arg("--cluster-yes")
            .stdin(Stdio::null())
            .output()
            .expect("redis-cli is installed");
        let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
        assert!(output.status.success(), "redis-cli --cluster {command}: {text}");
        text
    }

    fn add_server(&self) -> usize {
        let server = Arc::new(self.template.clone().start());
        introduce(&[self.running(), vec![Arc::clone(&server)]].concat());
        let mut servers = self.servers.lock();
        servers.push(server);
        servers.len() - 1
    }

    fn running(&self) -> Vec<Arc<RedisServer>> {
        self.servers().into_iter().filter(|server| server.is_running()).collect()
    }

    /// The state of each server, by index: its own word if it runs, and otherwise that of another server.
    fn members(&self) -> Vec<Member> {
        wait_for("view of the Redis Cluster", || {
            let mut views = Vec::new();
            for server in self.running() {
                views.extend(topology::read(&server)?);
            }
            let find = |server: &Arc<RedisServer>| {
                let entries = views.iter().filter(|member| member.port == server.port());
                let best = entries.max_by_key(|member| member.is_myself);
                best.cloned().ok_or_else(|| format!("{} is unknown", server.addr()))
            };
            self.servers().iter().map(find).collect()
        })
    }

    fn check_settled(&self) -> Result<(), String> {
        let servers = self.servers();
        let mut agreed: Option<Vec<Member>> = None;
        for server in servers.iter().filter(|server| server.is_running()) {
            let view = topology::read(server)?;
            let state = ask(server, &["CLUSTER", "INFO"])?.to_string();
            if view.len() != servers.len() || !state.contains("cluster_state:ok") {
                return Err(format!("{} is not ready: {state}{view:?}", server.addr()));
            }
            let first = agreed.get_or_insert_with(|| view.clone());
            for (member, expected) in view.iter().zip(first.iter()) {
                let is_running =
                    servers.iter().any(|it| it.port() == member.port && it.is_running());
                if !member.has_role_of(expected) || (is_running && member.is_suspected) {
                    return Err(format!("{} sees {member:?}, not {expected:?}", server.addr()));
                }
            }
        }
        let members = agreed.ok_or("no server runs")?;
        let running = |member: &Member| {
            servers.iter().find(|server| server.port() == member.port && server.is_running())
        };
        for replica in &members {
            let primary = members.iter().find(|primary| replica.follows(primary));
            if let (Some(replica), Some(primary)) = (running(replica), primary.and_then(running)) {
                check_link(replica, primary)?;
            }
        }
        Ok(())
    }
}

/// Waits until each of these servers knows all others.
fn introduce(servers: &[Arc<RedisServer>]) {
    wait_for("handshake", || {
        let mut outcome = Ok(());
        for server in servers {
            let known = topology::read(server)?;
            for other in
                servers.iter().filter(|it| known.iter().all(|known| known.port != it.port()))
            {
                // Redis gives up a handshake after the node timeout, which a busy machine can exceed. It
                // ignores the command while one is in progress.
                ask(server, &["CLUSTER", "MEET", "127.0.0.1", &other.port().to_string()])?;
                outcome = Err(format!("{} does not know {}", server.addr(), other.addr()));
            }
        }
        outcome
    });
}
