//! Hazard: the servers of the wire simulation don't execute commands and scripts as Redis does.

use everlock_testkit::{RedisServer, Reply};

use crate::support::prelude::{BTreeSet, WallTime};
use crate::support::wire_data::{Answer, Data};
use crate::support::wire_scripts::Scripts;

const START: u64 = 1_800_000_000_000_400;

/// Commands, separated by commas. `WAIT` moves the clock by so many milliseconds.
const COMMANDS: &str = "
    TIME, PUBLISH c 1, SPUBLISH c 1, PUBSUB NUMSUB c d, PUBSUB SHARDNUMSUB c,
    GET a, PTTL a, TYPE a, PEXPIRE a 5, SET a 0 XX, SET a 1, PTTL a, SET a 2 NX PX 9, SET a 3 PX 0, SET a 3 PX 10,
    WAIT 4, SET a 4 KEEPTTL, PTTL a, WAIT 6, PTTL a, GET a, WAIT 1, GET a, EXISTS a,
    SET a 5 NX PX 9, SET a 6 PXAT 1800000000050, PTTL a, PEXPIRE a 7, PTTL a, PEXPIREAT a 1800000000030, PTTL a,
    SET a 7 XX, PTTL a, SET b 1, EXISTS a a b c, PEXPIRE b 0, EXISTS b,
    HGET h f, HGETALL h, EXISTS h, HSET h f 1 g 2, HSET h f 3, HGET h f, HGETALL h, HLEN h, TYPE h,
    GET h, HGET a f, ZCARD h, SCAN 0 COUNT 99 TYPE string, SCAN 0 MATCH h* COUNT 99, PEXPIRE h 9, HDEL h f x,
    PTTL h, HDEL h g, EXISTS h, HSET h f 1, PTTL h, DEL a h x,
    ZADD z XX 1 a, EXISTS z, ZADD z 2 b 2 a -1 c 1800000000000001 d +inf e* 0 f, TYPE z, ZCARD z,
    ZADD z GT 1 a 3 b 1 g, ZADD z GT CH 1 a 4 b, ZADD z CH 2 a 2 b, ZADD z NX 9 a, ZADD z LT CH 9 a 0 g,
    ZSCORE z d, ZSCORE z e*, ZSCORE z x, ZRANK z b, ZRANK z x, ZCOUNT z -inf (0, ZCOUNT z (0 +inf, ZCOUNT z 2 2,
    ZRANGE z 0 -1 WITHSCORES, ZRANGE z -1 -1, ZRANGE z -99 1, ZRANGE z 3 2, ZRANGE z 0 2 BYSCORE,
    ZRANGE z 2 -inf BYSCORE REV LIMIT 0 1 WITHSCORES, ZRANGEBYSCORE z 0 +inf WITHSCORES LIMIT 1 2,
    ZRANGEBYSCORE z 2 0, ZSCAN z 0 MATCH * COUNT 99, ZSCAN z 0 MATCH e\\** COUNT 99,
    ZREM z a x, ZREMRANGEBYRANK z 1 2, ZREMRANGEBYSCORE z (2 +inf, ZRANGE z 0 -1, ZREMRANGEBYRANK z 0 -1, EXISTS z";

const SCRIPTS: [&str; 5] = [
    "return {KEYS[1], ARGV[1], 2.9, -2.9, true, false, {}, nil, 'cut'}",
    "return {redis.call('SET', KEYS[1], 1800000000000001), redis.call('GET', KEYS[1]), redis.call('GET', 'x')}",
    "return {redis.pcall('HGET', KEYS[1], 'f').err, redis.pcall('ZCARD', KEYS[1])}",
    "local clock = redis.call('TIME') return string.format('%d', clock[1] * 1000000 + clock[2])",
    "return redis.sha1hex(ARGV[1])",
];

fn answer(reply: Reply) -> Answer {
    match reply {
        Reply::Status(status) => Answer::Status(status),
        Reply::Error(error) => Answer::Error(error),
        Reply::Integer(number) => Answer::Int(number),
        Reply::Bytes(bytes) => Answer::Text(String::from_utf8(bytes).unwrap()),
        Reply::Nil => Answer::Nil,
        Reply::Array(all) => Answer::All(all.into_iter().map(answer).collect()),
    }
}

#[test]
fn a_real_server_gives_the_same_replies() {
    let server = RedisServer::builder().with_clock().start();
    let real = |words: &[&str]| {
        answer(server.command_bytes(&words.iter().map(|it| it.as_bytes()).collect::<Vec<_>>()))
    };
    let (mut data, mut scripts, mut now) = (Data::default(), Scripts::default(), START);
    server.stop_clock_at(now);
    for command in COMMANDS.split(',') {
        let words: Vec<_> = command.split_whitespace().collect();
        if let ["WAIT", millis] = words[..] {
            now += 1_000 * millis.parse::<u64>().unwrap();
            server.stop_clock_at(now);
        } else {
            assert_eq!(data.execute(&words, WallTime::from_micros(now)), real(&words), "{command}");
        }
    }
    for code in SCRIPTS {
        let hash = scripts.load(code);
        let answer = scripts.run(&hash, (&["k"], &["v"]), &mut data, WallTime::from_micros(now));
        assert_eq!(answer, real(&["EVAL", code, "1", "k", "v"]), "{code}");
    }
}

#[test]
fn each_command_of_the_scripts_is_compared() {
    let compared: BTreeSet<_> =
        COMMANDS.split(',').filter_map(|it| it.split_whitespace().next()).collect();
    let mut called = BTreeSet::new();
    let folder = concat!(env!("CARGO_MANIFEST_DIR"), "/src/node/redis/scripts");
    for file in std::fs::read_dir(folder).unwrap() {
        let code = std::fs::read_to_string(file.unwrap().path()).unwrap();
        let calls = code.split("call('").skip(1);
        called.extend(calls.map(|rest| rest.split('\'').next().unwrap().to_owned()));
    }
    assert!(called.contains("ZADD"), "{called:?}");
    called.retain(|name| !compared.contains(name.as_str()));
    assert!(called.is_empty(), "add to `COMMANDS` and to support/wire_data.rs: {called:?}");
}
