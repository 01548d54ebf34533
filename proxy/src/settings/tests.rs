//! Tests of settings that depend on each other.

use super::*;

fn read(flags: &[(&str, &str)], env: &[(&str, &str)]) -> Result<Settings, Vec<String>> {
    let owned = |text: &str| text.to_owned();
    let mut sources = Sources::default();
    for (flag, value) in flags {
        sources.flags.entry(owned(flag)).or_default().push(owned(value));
    }
    sources.env = env.iter().map(|(name, value)| (owned(name), owned(value))).collect();
    Settings::read(sources).map_err(|problems| problems.0)
}

#[test]
fn every_default_is_valid() {
    let settings = read(&[("dev", "true")], &[]).unwrap_or_else(|problems| panic!("{problems:?}"));
    assert_eq!(settings.warnings, [""; 0]);
    assert_eq!(settings.limits.max_body, 16 * 1024);
    assert_eq!(settings.client.node_timeout, everlock::internal::DEFAULT_NODE_TIMEOUT);
    assert!(settings.limits.drain_timeout < Duration::from_secs(10), "supervisors kill after ten");
}

#[test]
fn names_follow_from_the_flag() {
    for (flag, variable) in names() {
        let name = format!("EVERLOCK_{}", flag.to_uppercase().replace('-', "_"));
        let expected = if flag == "node" { "EVERLOCK_NODES" } else { &name };
        assert_eq!(variable, expected);
    }
}

#[test]
fn nodes_come_from_repeated_flags_or_a_list_with_commas() {
    let urls = |settings: Settings| settings.nodes.node;
    let flags = [("node", "redis://a"), ("node", "redis://b")];
    assert_eq!(
        urls(read(&flags, &[("EVERLOCK_NODES", "redis://c")]).unwrap()),
        ["redis://a", "redis://b"]
    );
    let env = [("EVERLOCK_NODES", " redis://a, rediss://b:1/2 ,")];
    assert_eq!(urls(read(&[], &env).unwrap()), ["redis://a", "rediss://b:1/2"]);
}

#[test]
fn loopback_is_what_no_other_machine_reaches() {
    for (listen, allowed) in [
        ("127.0.0.1:1", true),
        ("127.9.9.9:1", true),
        ("[::1]:1", true),
        ("localhost:1", true),
        ("[::ffff:127.0.0.1]:1", true),
        ("0.0.0.0:1", false),
        ("[::]:1", false),
        ("10.0.0.1:1", false),
    ] {
        let flags = [("listen", listen), ("node", "redis://a")];
        assert_eq!(read(&flags, &[]).is_ok(), allowed, "{listen}");
        let open = [flags[0], flags[1], ("allow-unauthenticated", "true")];
        assert!(read(&open, &[]).is_ok(), "{listen}");
    }
}

#[test]
fn settings_of_licences_are_refused_without_them() {
    let polar = [
        ("polar-organization", "acme"),
        ("polar-url", "https://polar.example"),
        ("polar-ca", "/dev/null"),
        ("licence-refresh", "9s"),
        ("licence-grace", "9s"),
    ];
    for flag in polar {
        let problems = read(&[("dev", "true"), flag], &[]).err().unwrap();
        let problem = format!("flag --{}: has no effect without --auth licence", flag.0);
        assert_eq!(problems, [problem]);
    }
    let given = [&[("dev", "true"), ("auth", "licence")], &polar[..]].concat();
    let secrets = "0123456789abcdef0123456789abcdef";
    let secrets = ("EVERLOCK_API_KEY_SECRETS", secrets);
    assert!(read(&given, &[secrets, ("EVERLOCK_POLAR_TOKEN", "word")]).is_ok());
    let problems = read(&given[..2], &[secrets]).err().unwrap();
    assert_eq!(problems, ["flag --auth: needs --licence-file FILE or --polar-organization ID"]);
}

#[test]
fn a_secret_is_never_given_twice_and_is_text() {
    const SECRET: &str = "0123456789abcdef0123456789abcdef";
    for (flag, name) in [
        ("api-key-secret-file", "EVERLOCK_API_KEY_SECRETS"),
        ("polar-token-file", "EVERLOCK_POLAR_TOKEN"),
        ("admin-token-file", "EVERLOCK_ADMIN_TOKEN"),
    ] {
        let all = [
            ("dev", "true"),
            ("auth", "licence"),
            ("polar-organization", "acme"),
            ("admin-listen", "127.0.0.1:0"),
            (flag, "/a.file"),
        ];
        let mut env = vec![("EVERLOCK_API_KEY_SECRETS", SECRET), ("EVERLOCK_POLAR_TOKEN", SECRET)];
        let with = |flags: &[(&str, &str)], env: &[(&str, &str)], bytes: &[u8]| {
            let flags =
                flags.iter().map(|(flag, value)| ((*flag).to_owned(), vec![(*value).to_owned()]));
            let env = env.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned()));
            let sources = Sources { flags: flags.collect(), env: env.collect() };
            Settings::read_with(sources, &|_| Ok(bytes.to_vec())).map_err(|problems| problems.0)
        };
        if name == "EVERLOCK_ADMIN_TOKEN" {
            env.push((name, SECRET));
        }
        let problem = format!("flag --{flag}: can't be combined with variable {name}");
        let problems = with(&all, &env, SECRET.as_bytes()).err().unwrap();
        assert!(problems.contains(&problem), "{problems:?}");
        env.retain(|(other, _)| *other != name);
        assert!(with(&all, &env, SECRET.as_bytes()).is_ok());
        let problems = with(&all, &env, b"\xff").err().unwrap();
        let problem = format!("flag --{flag}: it is not UTF-8 text: save the file as UTF-8");
        assert!(problems.contains(&problem), "{problems:?}");
        // An empty variable is none.
        env.push((name, ""));
        assert!(with(&all, &env, SECRET.as_bytes()).is_ok());
    }
}

#[test]
fn force_release_needs_a_token_where_other_machines_reach_it() {
    let force = [("dev", "true"), ("allow-force-release", "true")];
    assert!(read(&force, &[]).unwrap().allow_force_release);
    let local = [force[0], ("admin-listen", "127.0.0.1:0")];
    assert!(!read(&local, &[]).unwrap().allow_force_release);
    assert!(read(&local, &[("EVERLOCK_ALLOW_FORCE_RELEASE", "1")]).unwrap().allow_force_release);
    let open = [("admin-listen", "0.0.0.0:0"), ("allow-unauthenticated-admin", "true")];
    let problems = read(&[force, open].concat(), &[]).err().unwrap();
    assert!(problems[0].contains("could end any lock"), "{problems:?}");
    let token = [("EVERLOCK_ADMIN_TOKEN", "0123456789abcdef0123456789abcdef")];
    assert!(read(&[force, open].concat(), &token).unwrap().allow_force_release);
}
