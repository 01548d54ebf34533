//! Hazard: a real API server behaves differently from the fake one.
//!
//! `testing/platforms/kubernetes` starts the server, and names its kubeconfig in `TESTKIT_KUBECONFIG`. That user has only the
//! documented verbs. `TESTKIT_KUBECONFIG_ADMIN` is for the test's own changes. No other cluster is ever used.

use everlock::lease::kubernetes::{KubernetesLease, KubernetesLeases, kube};
use everlock::lease::{Lease, LeaseError, LeaseOptions};
use everlock_testkit::leases::contract::{self, Subject, Waiting};
use k8s_openapi::api::coordination::v1::Lease as Object;
use kube::api::{Api, DeleteParams, PostParams};
use kube::config::{KubeConfigOptions, Kubeconfig};
use serde_json::json;

use crate::support::prelude::*;

const TTL: Duration = Duration::from_secs(6);

struct Server {
    user: kube::Client,
    admin: kube::Client,
}

async fn client(variable: &str) -> kube::Client {
    let path = std::env::var_os(variable).expect("testing/platforms/kubernetes runs this test");
    let file = Kubeconfig::read_from(path).unwrap();
    let config = kube::Config::from_custom_kubeconfig(file, &KubeConfigOptions::default()).await;
    config.unwrap().try_into().unwrap()
}

fn lease(client: &kube::Client, namespace: &str, name: &str, owner: &str) -> KubernetesLease {
    let options = LeaseOptions::builder(name, owner).ttl(TTL).build().unwrap();
    KubernetesLeases::new(client.clone(), namespace).unwrap().lease(options).unwrap()
}

impl Subject for Server {
    fn lease(&self, options: LeaseOptions) -> Arc<dyn Lease> {
        let leases = KubernetesLeases::new(self.user.clone(), self.user.default_namespace());
        Arc::new(leases.unwrap().lease(options).unwrap())
    }

    fn ttl(&self) -> Duration {
        TTL
    }

    fn crowd(&self) -> usize {
        20
    }

    fn revoke<'a>(&'a self, name: &'a str) -> Waiting<'a, bool> {
        Box::pin(async {
            self.objects().delete(name, &DeleteParams::default()).await.unwrap();
            true
        })
    }
}

impl Server {
    fn objects(&self) -> Api<Object> {
        Api::default_namespaced(self.admin.clone())
    }

    fn owned_by(&self, name: &str, owner: &str) -> KubernetesLease {
        lease(&self.user, self.user.default_namespace(), name, owner)
    }

    async fn one_acquire_gets_an_abandoned_lease(&self) {
        let object = serde_json::from_value(json!({
            "metadata": {"name": "abandoned"},
            "spec": {
                "holderIdentity": "gone", "leaseDurationSeconds": 2,
                "renewTime": "2020-01-01T00:00:00.000000Z",
            },
        }));
        self.objects().create(&PostParams::default(), &object.unwrap()).await.unwrap();
        let started = Instant::now();
        assert!(self.owned_by("abandoned", "job").acquire().await.unwrap());
        assert!(started.elapsed() >= 2 * SECOND);
    }

    async fn tokens_rise_after_a_deletion(&self) {
        let mut last = None;
        for _ in 0..2 {
            for owner in ["first", "second", "first"] {
                let lease = self.owned_by("deleted", owner);
                let token = lease.acquire_with_token().await.unwrap();
                assert!(token > last, "{token:?} after {last:?}");
                last = token;
                lease.release().await.unwrap();
            }
            self.revoke("deleted").await;
        }
    }

    async fn errors_name_their_cause(&self) {
        for (client, cause) in [
            (&self.admin, r#"namespaces "missing" not found"#),
            (&self.user, r#"cannot get resource "leases""#),
        ] {
            let error = lease(client, "missing", "lease", "owner").acquire().await.unwrap_err();
            assert!(matches!(error, LeaseError::Refused { .. }), "{error}");
            assert!(error.to_string().contains(cause), "{error}");
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs a Kubernetes API server: run testing/platforms/kubernetes"]
async fn leases_work_on_the_server_of_testing_kubernetes() {
    let user = client("TESTKIT_KUBECONFIG").await;
    let server = Server { user, admin: client("TESTKIT_KUBECONFIG_ADMIN").await };
    server.errors_name_their_cause().await;
    server.tokens_rise_after_a_deletion().await;
    tokio::join!(contract::run(&server), server.one_acquire_gets_an_abandoned_lease());
}
