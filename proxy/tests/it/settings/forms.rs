//! Files, lists and values work in the forms in which people and their editors write them.

use std::net::TcpStream;
use std::path::Path;

use everlock_proxy::http::server::Listeners;
use everlock_proxy::settings::{Listen, Settings, Sources};
use everlock_testkit::{RedisCluster, ReservedPort, TempDir, TlsFiles};

use crate::support::{Proxy, cluster, run, words};

/// Reads the settings from a file with this content, and these variables.
fn read(file: &[u8], env: &[(&str, &str)]) -> Result<Settings, Vec<String>> {
    let flags = [("config".to_owned(), vec!["f".to_owned()])].into();
    let env = env.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect();
    let settings = Settings::read_with(Sources { flags, env }, &|_| Ok(file.to_vec()));
    settings.map_err(|problems| problems.0)
}

/// The text as Notepad and PowerShell save it.
fn saved(text: &str) -> [Vec<u8>; 2] {
    let marked = format!("\u{feff}{}", text.replace('\n', "\r\n"));
    [marked.encode_utf16().flat_map(u16::to_le_bytes).collect(), marked.into_bytes()]
}

#[test]
fn the_settings_file_is_read_as_editors_save_it() {
    for mode in ["640", "0o640", "'0640'"] {
        for file in saved(&format!("# Größe\ndev = true\nsocket-mode = {mode}\n")) {
            assert_eq!(read(&file, &[]).unwrap().socket_mode, 0o640, "{mode}");
        }
    }
    let problems = read(b"```toml\ndev = true", &[]).err().unwrap();
    assert!(matches!(&problems[..], [only] if only.contains("not TOML, line 1")), "{problems:?}");
    let problems = read(b"max_wait = '3s'\nnode = 'redis://a'\ndev = true", &[]).err().unwrap();
    let hints: Vec<_> = problems.iter().filter_map(|line| line.rsplit(": ").next()).collect();
    assert_eq!(hints, ["write max-wait", "write nodes"]);
}

#[test]
fn variables_may_have_the_line_ends_of_their_file() {
    let env = [
        ("EVERLOCK_DEV", "\u{feff}true\r"),
        ("EVERLOCK_AUTH", "none\r"),
        ("EVERLOCK_MAX_WAITERS", " 7\n"),
        ("EVERLOCK_GLOBAL_PREFIX", "P "),
    ];
    let settings = read(b"", &env).unwrap();
    assert_eq!((settings.limits.max_waiters, &*settings.global_prefix), (7, "P"));
}

#[test]
fn every_list_takes_the_usual_separators_in_every_source() {
    let lists = [
        ("node", "nodes", "EVERLOCK_NODES", ["redis://:a,b@a", "redis://b"]),
        ("listen", "listen", "EVERLOCK_LISTEN", ["unix:/a.sock", "127.0.0.1:1"]),
        ("allow-origin", "allow-origin", "EVERLOCK_ALLOW_ORIGIN", ["https://a", "https://b"]),
    ];
    for separator in [",", " ", ", ", "\n", "\r\n"] {
        let (mut flags, mut variables) = (Sources::default(), Sources::default());
        let mut file = toml::Table::new();
        for (flag, key, variable, items) in lists {
            let text = items.join(separator);
            flags.flags.insert(flag.to_owned(), vec![text.clone()]);
            variables.env.push((variable.to_owned(), text.clone()));
            file.insert(key.to_owned(), text.into());
        }
        let of_file = read(file.to_string().as_bytes(), &[]).unwrap();
        for settings in
            [Settings::read(flags).unwrap(), Settings::read(variables).unwrap(), of_file]
        {
            let listen = settings.listen.iter().map(ToString::to_string).collect();
            let found = [settings.nodes.node, listen, settings.limits.allow_origin];
            assert_eq!(found, lists.map(|(.., items)| items), "{separator:?}");
        }
    }
}

#[tokio::test]
async fn commands_take_nodes_with_spaces_between_them() {
    let nodes = RedisCluster::start(3);
    let (status, output) = cluster("init", &[nodes.urls().join(" ")], &[]).await;
    assert!(status.success() && output.contains("of 3 nodes"), "{output}");
}

#[tokio::test]
async fn a_file_beyond_the_limit_is_refused() {
    let (dir, tls, down) = (TempDir::new("large"), TlsFiles::make(), ReservedPort::take());
    let large = dir.path().join("large");
    std::fs::File::create(&large).unwrap().set_len((16 << 20) + 1).unwrap();
    for line in [
        "serve --config FILE",
        "serve --dev --tls-cert FILE --tls-key KEY",
        "keys issue --identity a --api-key-secret-file FILE",
        "status k --base-url https://DOWN --api-key-file FILE",
        "health --url https://DOWN --ca FILE",
        "cluster status --node rediss://DOWN --node-ca FILE",
        "cluster status --node rediss://DOWN?ssl_ca_certs=FILE",
        "cluster status --node redis://DOWN --node-password-file FILE",
    ] {
        let line = line.replace("DOWN", &down.addr().to_string());
        let line = line.replace("KEY", tls.key().to_str().unwrap());
        let line = line.replace("FILE", large.to_str().unwrap());
        let (status, output) = run(&words(&line), &[]).await;
        assert!(!status.success() && output.contains("more than 16 MiB"), "{line}: {output}");
    }
}

#[test]
fn the_settings_file_has_a_limit_of_its_own() {
    let file = |bytes: usize| format!("dev = true\n#{}", " ".repeat(bytes - 12)).into_bytes();
    assert!(read(&file(256 << 10), &[]).unwrap().dev);
    let problem = "flag --config: f has more than 256 KiB: give a file that has only the settings";
    assert_eq!(read(&file((256 << 10) + 1), &[]).err().unwrap(), [problem]);
}

#[tokio::test]
async fn a_list_has_a_limit() {
    const REFUSAL: &str = "the list has more than 1000 parts";
    let addresses =
        |count: usize| (1..=count).map(|port| format!("127.0.0.1:{port}")).collect::<Vec<_>>();
    let in_file =
        |count| read(format!("dev = true\nlisten = {:?}", addresses(count)).as_bytes(), &[]);
    assert_eq!(in_file(1_000).unwrap().listen.len(), 1_000);
    let in_variable = read(b"dev = true", &[("EVERLOCK_LISTEN", &addresses(1_001).join(","))]);
    for problems in [in_file(1_001), in_variable].map(|settings| settings.err().unwrap()) {
        assert!(problems.len() == 1 && problems[0].contains(REFUSAL), "{problems:?}");
    }
    let (status, output) = run(&["cluster", "status", "--node", &"a ".repeat(30_000)], &[]).await;
    assert!(!status.success() && output.contains(REFUSAL), "{output}");
}

#[tokio::test]
async fn ipv4_and_ipv6_can_share_a_port() {
    for addresses in [&["0.0.0.0", "[::]"][..], &["[::]", "127.0.0.1"], &["[::]"]] {
        let port = ReservedPort::take();
        let at = |ip: &&str| format!("{ip}:{}", port.port()).parse().unwrap();
        let listen: Vec<_> = addresses.iter().map(at).map(Listen::Tcp).collect();
        let _listeners = Listeners::bind(&listen, 0o660, None).await.unwrap();
        for client in ["127.0.0.1", "[::1]"] {
            assert!(TcpStream::connect(at(&client)).is_ok(), "{client} to {addresses:?}");
        }
    }
}

#[tokio::test]
async fn pem_files_are_read_as_editors_save_and_join_them() {
    const FORMS: usize = 5;
    let (files, other) = (TlsFiles::make(), TlsFiles::make());
    let (ca, certificate, key) = (files.ca(), files.certificate(), files.key());
    let nodes = RedisCluster::start_with(1, |_, server| server.tls(&certificate, &key, &ca));
    let dir = TempDir::new("pem");
    let text = |path: &Path| std::fs::read_to_string(path).unwrap();
    let forms = |path: &Path, before: &str| -> [Vec<u8>; FORMS] {
        let text = text(path);
        let [utf16, marked] = saved(&text);
        let joined = format!("{}\u{feff}{text}", before.trim_end());
        let indented = format!("  {}", text.replace('\n', " \n  "));
        let latin1 = [b"subject=M\xfcller\n", text.as_bytes()].concat();
        [utf16, marked, joined.into_bytes(), indented.into_bytes(), latin1]
    };
    let all = [
        ("ca", forms(&ca, &text(&other.ca()))),
        ("certificate", forms(&certificate, "")),
        ("key", forms(&key, "")),
    ];
    for form in 0..FORMS {
        let [ca, certificate, key] = all.each_ref().map(|(name, forms)| {
            let path = dir.path().join(format!("{name}-{form}.pem"));
            std::fs::write(&path, &forms[form]).unwrap();
            path.to_str().unwrap().to_owned()
        });
        let proxy = Proxy::dev(&format!("--tls-cert {certificate} --tls-key {key}"), &[]).await;
        let node = &nodes.urls()[0];
        for line in [
            format!("health --url https://{} --ca {ca}", proxy.addr),
            format!(
                "cluster init --new --node {node} --node-ca {ca} --node-cert {certificate} --node-key {key}"
            ),
        ] {
            let (status, output) = run(&words(&line), &[]).await;
            assert!(status.success(), "{line}: {output}");
        }
    }
}
