//! Tests of the forms of URLs.

use super::*;
use crate::config::Credentials;

fn address(url: &str) -> Result<String, String> {
    Target::parse(url).map(|target| target.address())
}

fn parse(url: &str) -> Target {
    Target::parse(url).unwrap_or_else(|problem| panic!("{url}: {problem}"))
}

#[test]
fn a_password_is_never_part_of_an_address() {
    for character in
        ["#", ",", "&", "?", "/", "@", "%", " ", "ä", "\"", "\\", "[", "\t", "%2", "%zz"]
    {
        for url in [
            "redis://:12Xsecret@host:7001",
            "redis://user:12Xsecret@host",
            "rediss://12Xsecret@host/1",
            "redis://12Xsecret:34@host",
            "redis+unix:///run/redis.sock?pass=12Xsecret",
            "redis+sentinel://user:12Xsecret@a,b/name",
            "redis+sentinel://user:12Xsecret@a",
            "redis://host?password=12Xsecret",
            "sentinel://:12Xsecret@a",
            "redis+sentinel://a/name?sentinel_password=12Xsecret",
            "redis+cluster://user:12Xsecret@a,b",
            "unix://:12Xsecret@/run/redis.sock",
            "redis-sentinel://12Xsecret@a,b/2#name",
            "redis+ssl://user:12Xsecret@host",
            "redis://:12Xsecret@host/jobs",
            "user:12Xsecret@host",
            "host:6380,password=12Xsecret,ssl=True",
            "redis://host,password=12Xsecret,ssl=True",
        ] {
            let url = url.replace('X', character);
            let shown = address(&url).unwrap_or_else(|problem| problem);
            assert!(!shown.contains("secret"), "{url}: {shown}");
        }
    }
    // Without an @, this is a host with a fragment or a query.
    for url in ["redis://user:12#secret", "redis://user:12?secret"] {
        assert_eq!(address(url), Err(PARAMETERS.to_owned()), "{url}");
    }
}

#[test]
fn every_form_of_a_url_leads_to_its_address_and_its_credentials() {
    type Seen<'a> = (&'a str, Option<&'a str>, Option<&'a str>);
    let urls: [(&str, Seen<'_>); 20] = [
        ("redis://host?db=2&username=me&password=a%26b", ("host:6379/2", Some("me"), Some("a&b"))),
        ("unix:///r.sock?db=1&password=x", ("/r.sock/1", None, Some("x"))),
        ("rediss://host/1?db=1&ssl_cert_reqs=CERT_REQUIRED", ("host:6379/1", None, None)),
        ("rediss://host?ssl_cert_reqs=none#insecure", ("host:6379", None, None)),
        ("redis://host", ("host:6379", None, None)),
        ("redis://host:7001/", ("host:7001", None, None)),
        ("valkey://host/2?protocol=resp3", ("host:6379/2", None, None)),
        ("redis://[::1]:7001/1", ("[::1]:7001/1", None, None)),
        ("redis://:p%23%2F%40@host", ("host:6379", None, Some("p#/@"))),
        ("redis://me:a:b+c@host", ("host:6379", Some("me"), Some("a:b+c"))),
        ("redis://me@host", ("host:6379", Some("me"), Some(""))),
        ("rediss://host/#insecure", ("host:6379", None, None)),
        ("unix:///run/r.sock", ("/run/r.sock", None, None)),
        ("unix:/run/r.sock", ("/run/r.sock", None, None)),
        ("redis+unix:///r.sock?db=3&user=me&pass=a%2Bb", ("/r.sock/3", Some("me"), Some("a+b"))),
        ("redis+sentinel://b,a/main", ("main@a:26379", None, None)),
        ("Valkeys+Sentinel://me:a,b@[::1]:1/a%40b/2", ("a@b@[::1]:1/2", Some("me"), Some("a,b"))),
        ("redis+cluster://b:1, a", ("a:6379", None, None)),
        ("valkey+cluster://:p%2F@[::1],[::2]:7/0", ("[::1]:6379", None, Some("p/"))),
        ("redis://host\n", ("host:6379", None, None)),
    ];
    for (url, (shown, user, password)) in urls {
        let target = parse(url);
        let login = target.access.credentials();
        assert_eq!(target.id().as_str(), shown, "{url}");
        assert_eq!(login.as_ref().and_then(|it| it.user.as_deref()), user, "{url}");
        assert_eq!(login.as_ref().map(|it| it.password.as_str()), password, "{url}");
    }
}

#[test]
fn what_would_be_ignored_is_refused() {
    for url in [
        "redis://host?select=2",
        "redis://host/#insecure",
        "rediss://host/#other",
        "unix:///r.sock?token=x",
    ] {
        assert!(address(url).unwrap_err().ends_with(PARAMETERS), "{url}");
    }
    for url in ["", "http://host", "redis://", "redis://:a"] {
        assert_eq!(address(url), Err(NOT_A_URL.to_owned()), "{url}");
    }
}

#[test]
fn sentinels_have_their_own_credentials_and_encryption() {
    let sentinel = |url: &str| match parse(url).servers {
        NamedServers::Sentinel { mut sentinels, .. } => sentinels.remove(1).1,
        _ => panic!("{url}"),
    };
    let plain = sentinel("rediss+sentinel://me:data@a,b/main/3#insecure");
    assert_eq!((plain.credentials(), plain.db, plain.encryption), (None, 0, Encryption::Insecure));
    let own = sentinel("redis+sentinel://a,b/m?sentinel_username=u&sentinel_password=a+b%26=");
    assert_eq!(own.credentials(), Some(Credentials::password("a+b&=").user("u")));
    assert_eq!(sentinel("redis+sentinel://a,b/m?sentinel_tls=true").encryption, Encryption::Tls);
    assert_eq!(sentinel("rediss+sentinel://a,b/m?sentinel_tls=false").encryption, Encryption::None);
}

#[test]
fn every_form_takes_a_prefix_and_a_protocol() {
    for url in ["redis://a", "unix:///r.sock", "redis+sentinel://a,b/m/1", "rediss+cluster://a,b"] {
        let target = parse(&format!("{url}?prefix=app+1%3A&protocol=resp2"));
        assert_eq!((target.prefix.as_str(), target.access.is_resp2), ("app+1:", true), "{url}");
        assert!(!parse(url).access.is_resp2, "{url}");
    }
    assert_eq!(parse("redis://a?prefix={app}").prefix, "{app}");
    assert_eq!(parse("redis://a?prefix=app%2C").prefix, "app,");
}

#[test]
fn each_mistake_has_its_own_error() {
    for (url, problem) in [
        ("redis+sentinel://a,b", NO_NAME),
        ("redis+sentinel://a,b/?prefix=x", NO_NAME),
        ("redis+sentinel://a,a:26379/m", TWICE),
        ("redis+sentinel://a,/m", NOT_A_URL),
        ("redis+sentinel://a/m?sentinel_tls=maybe", SENTINEL_TLS),
        ("http+cluster://a", NOT_A_URL),
        ("redis+cluster://a/1", NO_DATABASE),
        ("redis+cluster://a?prefix={x}", PREFIX),
        ("redis://a?prefix=app,", LAST_COMMA),
        ("redis+sentinel://a,b/m?init=60s&prefix=app, ", LAST_COMMA),
        ("redis+cluster://a?sentinel_password=x", &format!("sentinel_password: {PARAMETERS}")),
        ("redis://a?ssl=true", &format!("ssl: {PARAMETERS}")),
        ("redis://u:12?database=2@a", PARAMETERS),
        ("redis://u:12/jobs@a", NOT_A_URL),
        ("redis://a/2'", QUOTED_URL),
        ("redis+cluster://a/jobs", NO_DATABASE),
        ("redis://a?family=0?init=30s", forms::SECOND_QUERY),
        ("redis://a?family=0?inti=30s", &format!("family: {PARAMETERS}")),
        ("redis://:a&b@a:1&init=30s", forms::NO_QUERY),
        ("rediss://a#insecure?init=30s", forms::AFTER_FRAGMENT),
        ("rediss://a?db=1#insecure&init=30s&prefix=a", forms::AFTER_FRAGMENT),
        ("rediss+sentinel://a,b/m#insecure?init=30s", forms::AFTER_FRAGMENT),
        ("redis://user:12?secret=x@a", PARAMETERS),
        ("unix:///r.sock?pass=a&secret=x", PARAMETERS),
        ("sentinel://a:26379/0;sentinel://b:26379/0", OF_CELERY),
        ("redis://a/0?db=2", parameters::CONFLICT),
        ("redis://:x@a?password=y", parameters::CONFLICT),
        ("redis+cluster://a?db=1", NO_DATABASE),
        ("redis://a?ssl_cert_reqs=required", tls::NO_TLS),
        ("rediss://a?ssl_cert_reqs=CERT_NONE", tls::UNCHECKED),
        ("rediss://a?ssl_check_hostname=False", tls::UNCHECKED),
        ("rediss://a?ssl_cert_reqs=required#insecure", tls::CHECKED),
        ("redis://a?init=30", "the URL's init lacks a unit: write init=30s"),
        ("redis://a?init=300", "the URL's init lacks a unit: write init=300s or init=300ms"),
        ("redis://a?init=9999999999", &parameters::INIT.replace("can't be used", "lacks a unit")),
        ("redis://a?init=0s", parameters::INIT),
        ("redis://a?init=1M", parameters::INIT),
        ("redis://a?init=30S", "the URL's init has a unit with capitals: write init=30s"),
        ("redis://a?prefix=%0A", PREFIX),
        ("redis://a?prefix=ä", PREFIX),
        (&format!("redis://a?prefix={}", "x".repeat(65)), PREFIX),
        ("redis://a?protocol=4", PROTOCOL),
        ("redis://a?failover=yes", parameters::FAILOVER),
        ("redis://a?stale=45", "the URL's stale lacks a unit: write stale=45s or stale=45ms"),
        ("redis://a?stale=25h", parameters::STALE),
        ("redis://a?aof=yes", parameters::AOF),
        ("redis://a?replica=", parameters::REPLICA),
        ("redis+cluster://a?aof=trusted", parameters::IN_A_CLUSTER),
    ] {
        assert_eq!(address(url), Err(problem.to_owned()), "{url}");
    }
}

#[test]
fn no_parameter_takes_two_values() {
    for (start, names) in [
        ("redis://a", "prefix identity init pause stale failover aof replica protocol"),
        ("redis://a", "db username password"),
        ("rediss://a", "ssl_ca_certs ssl_certfile ssl_keyfile ssl_cert_reqs ssl_check_hostname"),
        ("redis+sentinel://a,b/m", "prefix sentinel_username sentinel_password sentinel_tls"),
        ("redis+cluster://a,b", "prefix"),
        ("unix:///r.sock", "db user pass"),
    ] {
        for name in names.split(' ') {
            let problem = address(&format!("{start}?{name}=1&{name}=2")).unwrap_err();
            let expected = format!("the URL has {name} with two values: remove one");
            assert!(problem.starts_with(&expected), "{start} {problem}");
        }
    }
    assert_eq!(parse("redis://a?prefix=b:&prefix=b%3A").prefix, "b:");
}

#[test]
fn the_timeouts_and_pool_sizes_of_other_clients_are_ignored() {
    let target =
        parse("redis://a/2?family=0&socket_timeout=5&init=1m30s&connectTimeout=9&pool_size=3");
    assert_eq!(target.id().as_str(), "a:6379/2");
    assert_eq!(target.init.unwrap().to_string(), "init=90s");
}

#[test]
fn the_pools_of_go_redis_jedis_and_celery_are_ignored_but_not_what_chooses_a_server() {
    for query in [
        "pool_size=100&idle_timeout=180s&max_conn_age=1h&conn_max_idle_time=5m&pool_fifo=true",
        "maxTotal=8&minIdle=1&soTimeout=2000",
        "visibility_timeout=3600&retry_on_error=x&socket_read_size=1",
    ] {
        assert_eq!(address(&format!("redis://a?{query}")).as_deref(), Ok("a:6379"), "{query}");
    }
    for name in ["addr", "read_only", "skip_verify", "keyPrefix", "node_timeout"] {
        assert_eq!(address(&format!("redis://a?{name}=1")), Err(format!("{name}: {PARAMETERS}")));
    }
}

#[test]
fn an_empty_login_is_none() {
    for url in ["redis://:@a", "redis://a?username=&password=", "unix:///r.sock?db=&user=&pass="] {
        assert_eq!(parse(url).access.credentials(), None, "{url}");
    }
    let login = parse("unix:///r.sock?user=&pass=a%26b").access.credentials();
    assert_eq!(login, Some(Credentials::password("a&b")));
    let redis = deadpool_redis::RedisConnectionInfo {
        username: Some(String::new()),
        password: Some(String::new()),
        ..Default::default()
    };
    let connection = deadpool_redis::ConnectionInfo { redis, ..Default::default() };
    let config = deadpool_redis::Config::from_connection_info(connection);
    assert_eq!(Target::of_config(&config).unwrap().access.credentials(), None);
}

#[test]
fn the_forms_of_other_clients_are_shown_as_urls() {
    for (text, form) in [
        ("host", "redis://HOST:PORT,"),
        ("me:p@host:6379", "redis://USER:PASSWORD@HOST:PORT,"),
        ("/run/r.sock", "redis+unix:///PATH"),
        ("redis+socket:///run/r.sock", "redis+unix:///PATH"),
        ("unix://:p@/run/r.sock", "redis+unix:///PATH?password=PASSWORD,"),
        ("a:6380,password=p/q=,ssl=True", "rediss://:PASSWORD@HOST:PORT,"),
        ("a, User=me, Password=p, defaultDatabase=2", "redis://USER:PASSWORD@HOST:PORT/DB,"),
        ("a,b,serviceName=m,ssl=false", "redis+sentinel://HOST:PORT,…/NAME,"),
    ] {
        let problem = address(text).unwrap_err();
        assert!(problem.contains(&format!(": write {form}")), "{text}: {problem}");
    }
    // These are URLs, whose password, prefix or path only looks like an option.
    for url in
        ["redis://:a,ssl=b@host", "redis://a?prefix=a,ssl=b", "unix:/a,ssl=b", "unix:///a,b=c"]
    {
        assert!(address(url).is_ok(), "{url}");
    }
}

#[test]
fn the_wrong_part_of_a_url_is_named_with_the_right_form() {
    for (url, cause, form) in [
        ("redis-sentinel://a#m", "scheme", "redis+sentinel://HOST:PORT,…/NAME,"),
        (
            "rediss-sentinel://p@a:1,b:2/2?sentinelMasterId=m",
            "scheme",
            "rediss+sentinel://:PASSWORD@HOST:PORT,…/NAME/DB,",
        ),
        (
            "Redis-Sentinel://u:p@a?database=2#m",
            "scheme",
            "redis+sentinel://USER:PASSWORD@HOST:PORT,…/NAME/DB,",
        ),
        ("redis-cluster://a,b", "scheme", "redis+cluster://HOST:PORT,…"),
        ("redis+ssl://p@a/2", "scheme", "rediss://:PASSWORD@HOST:PORT/DB"),
        ("redis+tls://a", "scheme", "rediss://HOST:PORT"),
        ("redis://a/jobs", "database", "redis://HOST:PORT/DB "),
        ("rediss://:p@a/jobs/?init=30s", "database", "rediss://:PASSWORD@HOST:PORT/DB "),
        ("redis+sentinel://a,b/m/jobs", "database", "redis+sentinel://HOST:PORT,…/NAME/DB "),
        ("redis://a?db=jobs", "db is no number", "db=DB,"),
        ("unix:///r.sock?db=jobs", "db is no number", "db=DB,"),
        ("redis://a?database=2", "parameter database", "db=DB"),
        ("redis://a?user=me", "parameter user", "username=USER"),
        ("redis://a?pass=p", "parameter pass", "password=PASSWORD"),
        ("unix:///r.sock?auth=p", "parameter auth", "password=PASSWORD"),
    ] {
        let problem = address(url).unwrap_err();
        let (said, remedy) = problem.split_once(": write ").unwrap_or_default();
        assert!(said.contains(cause) && remedy.starts_with(form), "{url}: {problem}");
    }
}
