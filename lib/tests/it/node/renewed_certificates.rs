//! Hazard: a client needs a restart after a renewal of certificates, or a half-written file ends its holders.

use std::fs::{read, remove_file, write};
use std::path::PathBuf;

use everlock_testkit::{TempDir, TlsFiles};

use crate::support::prelude::*;

#[derive(Default)]
struct Warnings(Mutex<Vec<String>>);

impl Observer for Warnings {
    fn event(&self, event: &Event<'_>) {
        if let Event::CertificateProblem { notice, .. } = event {
            self.0.lock().unwrap().push((*notice).to_owned());
        }
    }
}

/// Three servers that require a client certificate, and a holder whose URLs name its own copies of the files.
struct Scene {
    cluster: RedisCluster,
    client: Redlock,
    grant: Grant,
    warnings: Arc<Warnings>,
    folder: TempDir,
}

impl Scene {
    async fn with(files: &TlsFiles) -> Self {
        let (cluster, folder) = (with_tls(3, files, "yes"), TempDir::new("certificates"));
        let originals = [
            ("ssl_ca_certs", files.ca()),
            ("ssl_certfile", files.certificate()),
            ("ssl_keyfile", files.key()),
        ];
        let parameters = originals.map(|(name, original)| {
            let path = folder.path().join(name);
            write(&path, read(original).unwrap()).unwrap();
            format!("{name}={}", path.display())
        });
        let urls = cluster.urls().into_iter().map(|url| format!("{url}?{}", parameters.join("&")));
        let warnings = Arc::<Warnings>::default();
        let builder = bare().node_urls(urls).node_timeout(SLOW_STEP).observer(warnings.clone());
        let client = builder.initialise_new(Some(MAX_LEASE)).connect().await.unwrap();
        let grant = client.acquire("r", once()).await.unwrap();
        client.extend(&grant, MAX_LEASE).await.unwrap();
        Self { cluster, client, grant, warnings, folder }
    }

    fn path(&self, parameter: &str) -> PathBuf {
        self.folder.path().join(parameter)
    }

    /// Replaces a file in one step.
    fn put(&self, parameter: &str, content: &[u8]) {
        write(self.path("new"), content).unwrap();
        std::fs::rename(self.path("new"), self.path(parameter)).unwrap();
    }

    /// Closes all connections, and checks that the holder goes on with new ones to all servers.
    async fn reconnect(&self) {
        for server in self.cluster.servers() {
            server.command(&["CLIENT", "KILL", "TYPE", "normal"]);
        }
        assert!(all_vote(&self.client, SLOW_STEP).await, "{:?}", self.client.readiness().await);
        self.client.extend(&self.grant, MAX_LEASE).await.unwrap();
    }

    fn take_warnings(&self) -> Vec<String> {
        std::mem::take(&mut *self.warnings.0.lock().unwrap())
    }
}

/// Gives the servers the content of the `new` files, in the place of their `own`. Open connections stay.
fn renew(servers: &[RedisServer], own: &TlsFiles, new: &TlsFiles) {
    for file in [TlsFiles::ca, TlsFiles::certificate, TlsFiles::key] {
        write(file(own), read(file(new)).unwrap()).unwrap();
    }
    let certificate = own.certificate().display().to_string();
    for server in servers {
        assert_eq!(server.command(&["CONFIG", "SET", "tls-cert-file", &certificate]), "OK");
    }
}

#[tokio::test]
async fn a_holder_follows_the_servers_to_a_new_authority() {
    let (files, new) = (TlsFiles::make(), TlsFiles::make());
    let scene = Scene::with(&files).await;
    renew(scene.cluster.servers(), &files, &new);
    scene.put("ssl_ca_certs", &read(new.ca()).unwrap());
    scene.put("ssl_certfile", &read(new.certificate()).unwrap());
    scene.put("ssl_keyfile", &read(new.key()).unwrap());
    scene.reconnect().await;

    // The last good files are now the new ones.
    remove_file(scene.path("ssl_ca_certs")).unwrap();
    remove_file(scene.path("ssl_keyfile")).unwrap();
    scene.reconnect().await;
}

#[tokio::test]
async fn a_broken_file_changes_nothing_but_one_warning() {
    let (files, other) = (TlsFiles::make(), TlsFiles::make());
    let scene = Scene::with(&files).await;
    let [ca, key, other_ca, other_certificate] =
        [files.ca(), files.key(), other.ca(), other.certificate()].map(|it| read(it).unwrap());
    // The first authority of these bundles is complete, but is not that of the servers.
    let cut_bundle = |length: usize| Some([&other_ca[..], &ca[..length]].concat());
    let broken = [
        ("ssl_ca_certs", cut_bundle(8), "ends within a certificate"),
        ("ssl_ca_certs", cut_bundle(200), "ends within a certificate"),
        ("ssl_ca_certs", Some(Vec::new()), "is no certificate"),
        ("ssl_ca_certs", None, "can't be read"),
        ("ssl_certfile", Some(other_certificate), "is not that of its certificate"),
        ("ssl_keyfile", Some(key[..100].to_vec()), "ends within a certificate or a key"),
    ];
    for (parameter, content, problem) in broken {
        let (path, good) = (scene.path(parameter), read(scene.path(parameter)).unwrap());
        match content {
            Some(content) => scene.put(parameter, &content),
            None => remove_file(&path).unwrap(),
        }
        scene.reconnect().await;
        // A connection does not wait for a slow read of the files.
        let has_warned = async || !scene.warnings.0.lock().unwrap().is_empty();
        assert!(eventually(SLOW_STEP, has_warned).await, "{problem}");
        scene.reconnect().await;
        let [warning] = <[String; 1]>::try_from(scene.take_warnings()).unwrap();
        assert!(warning.contains(problem) && warning.contains(path.to_str().unwrap()), "{warning}");
        assert!(!warning.contains("-----"), "{warning}");
        scene.put(parameter, &good);
        scene.reconnect().await;
        assert_eq!(scene.take_warnings(), [""; 0]);
    }
}

#[tokio::test]
async fn the_remedy_for_an_authority_that_is_not_trusted_any_more_needs_no_restart() {
    let (files, other) = (TlsFiles::make(), TlsFiles::make());
    let scene = Scene::with(&files).await;
    let [ca, other_ca] = [files.ca(), other.ca()].map(|it| read(it).unwrap());
    // A session of TLS that was resumed would hide this change.
    scene.put("ssl_ca_certs", &other_ca);
    scene.cluster[0].command(&["CLIENT", "KILL", "TYPE", "normal"]);
    let path = scene.path("ssl_ca_certs").display().to_string();
    let expected = format!("its authority is not in the file {path}; add the certificate");
    let is_explained = async || {
        let votes = scene.client.readiness().await.nodes;
        matches!(&votes[0].1, Vote::Failed(fault) if fault.detail.contains(&expected))
    };
    assert!(eventually(SLOW_STEP, is_explained).await, "{:?}", scene.client.readiness().await);
    sleep(SECOND).await;
    let (mut warnings, server) = (scene.take_warnings(), scene.cluster[0].addr().to_string());
    warnings.retain(|warning| warning.contains(&server));
    let [warning] = <[String; 1]>::try_from(warnings).unwrap();
    assert!(warning.contains("unknown authority") && warning.contains(&path), "{warning}");

    scene.put("ssl_ca_certs", &[other_ca, ca].concat());
    scene.reconnect().await;
}
