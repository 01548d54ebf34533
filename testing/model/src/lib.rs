//! Models of the quorum protocol. They explore every order of messages, losses and expiries, with few
//! clients and small tokens. `docs/internals/protocol.md` describes the protocol.
//!
//! [`together`] has all steps of one owner, with the library's own machines and its rules for a node. The others explore what it
//! leaves out, such as time.
//!
//! [`node`] has the rules of one node. `tests/node.rs` compares them with those of the library.
//! Three models explore the rules: [`locks`] (P1 and P4), [`tokens`] (P2) and [`tickets`] (P5). Any two
//! quorums share a node, so P1, P2 and P4 hold if every single node keeps them. So the models explore one
//! node in depth, and assume any replies of the other nodes.
//!
//! [`generations`] and [`rebuild`] explore how a node that lost its data copies the locks of its peers.
//! They need all nodes: three are explored completely, and more by random walks. [`settings`] explores
//! changes of the maximum lease and the recovery wait, and [`evictions`] servers that delete locks.
//! [`shares`] and [`share_tokens`] explore the readers and permits, and [`permits`] those from before an upgrade.
//! [`minimum`] explores locks that stay after their job has ended.
//! [`reclaims`] explores holders that keep their locks while a single node waits.
//! [`succession`] explores how long such a node waits if its old server may run on, and [`takeover`] successors that
//! already vote or wait. [`newcomer`] explores who comes first after a restart, and [`clock`] a jump of the only clock.
//! [`evidence`] explores when the servers' answers may shorten that node's wait.
//! [`revocations`] explores how an operator ends a stuck lock.
//! [`copy_retries`] explores extensions by name that fill free nodes, and [`strays`] the permits of failed attempts.
//! [`stale`] explores how a holder deletes the keys of dead rivals, and [`pauses`] replies that are read late.
//! [`moving`] explores the move of a deployment to other nodes, and [`zones`] an event that replaces several servers.

/// Defines the rules of a model.
macro_rules! rules {
    ($($(#[$doc:meta])* $rule:ident,)*) => {
        /// The rules. Tests switch them off one at a time to show why each is needed. All are on by
        /// default.
        #[derive(Clone, Copy, Debug)]
        #[allow(
            clippy::struct_excessive_bools,
            reason = "the switches are independent of each other"
        )]
        pub struct Rules {
            $($(#[$doc])* pub $rule: bool,)*
        }

        impl Default for Rules {
            fn default() -> Self {
                Self { $($rule: true,)* }
            }
        }
    };
}

pub mod clock;
pub mod configs;
pub mod copy_retries;
pub mod evictions;
pub mod evidence;
pub mod generations;
pub mod locks;
pub mod minimum;
pub mod moving;
pub mod named;
pub mod newcomer;
pub mod node;
pub mod pauses;
pub mod permits;
pub mod rebuild;
pub mod reclaims;
pub mod revocations;
pub mod run;
pub mod settings;
pub mod share_tokens;
pub mod shares;
pub mod stale;
pub mod strays;
pub mod succession;
pub mod takeover;
pub mod tickets;
pub mod together;
pub mod tokens;
pub mod walk;
pub mod zones;

/// The release of a client.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Release {
    /// It follows the rules of the configuration.
    #[default]
    Present,
    /// It is 0.10.0, whose rules no test can switch off.
    Former,
}

/// The name of a node, for the output only: nodes that differ only in their names are equal.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Name(pub(crate) u8);

impl PartialEq for Name {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

impl Eq for Name {}

impl PartialOrd for Name {
    fn partial_cmp(&self, other: &Self) -> Option<std::cmp::Ordering> {
        Some(self.cmp(other))
    }
}

impl Ord for Name {
    fn cmp(&self, _: &Self) -> std::cmp::Ordering {
        std::cmp::Ordering::Equal
    }
}

impl std::hash::Hash for Name {
    fn hash<H: std::hash::Hasher>(&self, _: &mut H) {}
}
