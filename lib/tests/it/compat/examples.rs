//! Runs the examples of each release: from its README, its documents, its comments and `lib/examples`.
//!
//! They are unchanged, except that the functions of this file replace fixed addresses, the environment and
//! standard input.

use crate::support::prelude::*;

/// Includes an example, with a test that runs it: by default its `main`.
macro_rules! examples {
    ($release:literal; $($(#[$only:meta])* $name:ident $(=> $run:expr)?,)*) => {$(
        $(#[$only])*
        #[allow(warnings, clippy::all, clippy::pedantic, clippy::restriction, reason = "frozen")]
        mod $name {
            include!(concat!(
                env!("CARGO_MANIFEST_DIR"),
                "/../testing/releases/interfaces/listings/",
                $release,
                "/examples/",
                stringify!($name),
                ".rs.txt"
            ));
            examples!(@test $($run)?);
        }
    )*};
    (@test) => {
        #[test]
        fn runs() {
            main().unwrap();
        }
    };
    (@test $run:expr) => {
        #[tokio::test]
        async fn runs() {
            $run;
        }
    };
}

mod b389d16 {
    #[cfg(feature = "kubernetes")]
    use super::kubernetes;
    use super::ms;

    examples! { "b389d16";
        readme,
        docs_lease,
        #[cfg(feature = "kubernetes")]
        docs_lease_2,
        lease,
        lease_redlock,
        #[cfg(feature = "metrics")]
        metrics,
        redlock_guard,
        redlock_with_lock,
        leader_election => assert!(demonstrate(super::ms(700)).await.unwrap() >= 3),
        split_brain,
    }
}

mod bc491ef {
    #[cfg(feature = "kubernetes")]
    use super::kubernetes;
    use super::{ms, servers, simulated};

    examples! { "bc491ef";
        readme,
        docs_lease,
        #[cfg(feature = "kubernetes")]
        docs_lease_2,
        config,
        config_2 => example(super::simulated(3).await.1).await.unwrap(),
        lease,
        lease_redlock,
        #[cfg(feature = "metrics")]
        metrics,
        redlock_guard,
        redlock_guard_2,
        redlock_several,
        redlock_status,
        redlock_with_lock,
        hold,
        leader_election => assert!(demonstrate(super::ms(700)).await.unwrap() >= 3),
        split_brain,
    }
}

mod v5d5406dc {
    #[cfg(feature = "kubernetes")]
    use super::kubernetes;
    use super::{ms, servers, simulated};

    examples! { "5d5406dc";
        readme,
        docs_lease,
        #[cfg(feature = "kubernetes")]
        docs_lease_2,
        docs_rust,
        docs_rust_2 => import(&super::simulated(3).await.1).await.unwrap(),
        docs_rust_3,
        lib_readme,
        blocking,
        blocking_handles,
        blocking_handles_2,
        blocking_handles_3,
        config,
        config_2 => example(super::simulated(3).await.1).await.unwrap(),
        lease,
        lease_redlock,
        #[cfg(feature = "metrics")]
        metrics,
        redlock_builder_sources,
        redlock_guard,
        redlock_guard_2,
        redlock_list,
        redlock_revoke,
        redlock_several,
        redlock_status,
        redlock_with_lock,
        sync,
        sync_mutex,
        sync_mutex_2,
        sync_mutex_3,
        sync_rw_lock,
        sync_rw_lock_2,
        sync_rw_lock_3,
        sync_rw_lock_4,
        sync_rw_lock_5,
        sync_semaphore,
        sync_semaphore_2,
        sync_semaphore_3,
        sync_semaphore_4,
        #[cfg(feature = "tracing")]
        tracing,
        hold,
        leader_election => assert!(demonstrate(super::ms(700)).await.unwrap() >= 3),
        split_brain,
    }
}

/// Those that 0.3.0 lacks.
mod v599c39fc {
    use super::{bare, servers};

    examples! { "599c39fc";
        docs_rust,
        docs_rust_2 => refresh(&super::bare().memory_nodes(3).connect().await.unwrap()).await.unwrap(),
        docs_rust_3,
        cluster_moving => example().await.unwrap(),
        redlock_force,
        sync_guard,
    }
}

/// Those that 0.4.0 lacks.
mod v29ca1033 {
    use super::granted;

    examples! { "29ca1033";
        docs_lease,
        docs_rust => {
            let (_server, client, grant) = super::granted("import").await;
            renew(&client, grant.owner(), grant.remaining(), &grant.receipt().unwrap()).await.unwrap()
        },
        lib_readme,
    }
}

/// Those that 0.5.0 lacks.
mod v9f631794 {
    examples! { "9f631794";
        lib_readme,
    }
}

/// Those that 0.6.0 lacks.
mod cbba1c53 {
    examples! { "cbba1c53";
        paused_time,
        pool,
        with_lock => import(&Redlock::builder().memory_nodes(3).connect().await.unwrap()).await.unwrap(),
    }
}

/// Those that 0.7.0 lacks.
mod bebad139 {
    use crate::support::prelude::*;

    static NODES: std::sync::OnceLock<Vec<String>> = std::sync::OnceLock::new();

    /// Runs a standby, which never ends, until it is the leader.
    async fn leads(main: fn() -> Result<(), Box<dyn std::error::Error>>) {
        let (cluster, _client) = real(1).await;
        NODES.set(cluster.urls()).unwrap();
        std::thread::spawn(move || main().unwrap());
        let is_leader = async || locks_left(&cluster).iter().any(|key| key.ends_with("leader"));
        assert!(eventually(SLOW_STEP, is_leader).await);
    }

    examples! { "bebad139";
        standby => super::leads(main).await,
    }
}

/// A single server of format 4, its client, and a lock with this name.
async fn granted(name: &'static str) -> (RedisServer, Redlock, Grant) {
    let server = RedisServer::start();
    let url = format!("{}?init=test", server.url());
    let client = bare().node_urls([url]).node_timeout(SLOW_STEP).connect().await.unwrap();
    let grant = client.acquire(name, once().lease(MINUTE)).await.unwrap();
    (server, client, grant)
}

/// Five Redis servers that are initialised.
async fn servers() -> RedisCluster {
    real(5).await.0
}

/// Leases on a simulated API server.
#[cfg(feature = "kubernetes")]
fn kubernetes() -> everlock::lease::kubernetes::KubernetesLeases {
    use crate::support::kube_api::{ApiServer, Way};

    let client = ApiServer::default().client(&Way::fine());
    everlock::lease::kubernetes::KubernetesLeases::new(client, "default").unwrap()
}
