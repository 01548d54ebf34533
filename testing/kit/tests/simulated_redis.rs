//! Hazard: the simulated server does not execute commands and scripts as Redis does.

#![allow(clippy::unwrap_used, reason = "a test may panic if something that it needs is missing")]

use std::collections::BTreeSet;
use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::TcpStream;
use std::sync::{Arc, mpsc};
use std::time::Duration;

use everlock::clock::WallTime;
use everlock_testkit::simulated::{Answer, Server, Setup};
use everlock_testkit::{ManualClock, RedisServer, Reply};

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

/// A real server and a simulated one, with the same time.
struct Pair {
    real: RedisServer,
    simulated: Arc<Server>,
    clock: Arc<ManualClock>,
}

impl Pair {
    fn start() -> Self {
        let real = RedisServer::builder().with_clock().start();
        real.stop_clock_at(START);
        let clock = Arc::new(ManualClock::at(WallTime::from_micros(START)));
        Self { real, simulated: Server::start(Setup::new("server", clock.clone())), clock }
    }

    /// The answers of the simulated server and of the real one.
    fn ask(&self, words: &[&str]) -> [Answer; 2] {
        let (id, mut simulated) = (self.simulated.accept(drop).unwrap(), None);
        let request = words.iter().map(|word| (*word).to_owned()).collect();
        self.simulated.execute(id, &[request], |_, answer| simulated = Some(answer.clone()));
        let bytes: Vec<_> = words.iter().map(|word| word.as_bytes()).collect();
        [simulated.unwrap(), answer(self.real.command_bytes(&bytes))]
    }

    fn compare(&self, words: &[&str]) -> Answer {
        let [simulated, real] = self.ask(words);
        assert_eq!(simulated, real, "{words:?}");
        real
    }
}

fn text(answer: Answer) -> String {
    let Answer::Text(text) = answer else { panic!("{answer:?}") };
    text
}

#[test]
fn a_real_server_gives_the_same_replies() {
    let (pair, mut now) = (Pair::start(), START);
    for command in COMMANDS.split(',') {
        let words: Vec<_> = command.split_whitespace().collect();
        if let ["WAIT", millis] = words[..] {
            now += 1_000 * millis.parse::<u64>().unwrap();
            pair.real.stop_clock_at(now);
            pair.clock.step_wall(WallTime::from_micros(now));
        } else {
            pair.compare(&words);
        }
    }
    for code in SCRIPTS {
        let hash = text(pair.compare(&["SCRIPT", "LOAD", code]));
        pair.compare(&["EVALSHA", &hash, "1", "k", "v"]);
    }
}

#[test]
fn a_real_server_has_each_field_of_info_in_the_same_section() {
    let pair = Pair::start();
    for section in "server clients memory persistence stats replication cluster".split(' ') {
        let [simulated, real] = pair.ask(&["INFO", section]).map(text);
        for line in simulated.trim_end().split("\r\n") {
            let (field, _) = line.split_once(':').unwrap();
            assert!(real.contains(&format!("\n{field}:")), "{section} has no {field}");
        }
    }
}

#[test]
fn a_real_server_sends_a_subscriber_the_same_bytes() {
    let (pair, (sender, writes)) = (Pair::start(), mpsc::channel());
    let id = pair.simulated.accept(move |bytes| drop(sender.send(bytes))).unwrap();
    let mut socket = &TcpStream::connect(pair.real.addr()).unwrap();
    socket.set_read_timeout(Some(Duration::from_secs(30))).unwrap();
    socket.write_all(b"HELLO 3\r\nPING\r\n").unwrap();
    let mut reader = BufReader::new(socket);
    assert!((&mut reader).lines().any(|line| line.unwrap() == "+PONG"));
    for command in ["SUBSCRIBE a", "SUBSCRIBE b", "UNSUBSCRIBE a", "UNSUBSCRIBE b"] {
        write!(socket, "{command}\r\n").unwrap();
        pair.simulated.execute(id, &[command.split(' ').map(String::from).collect()], |_, _| ());
        let simulated: String = writes.try_iter().flatten().collect();
        let mut real = vec![0; simulated.len().max(1)];
        reader.read_exact(&mut real).unwrap();
        assert_eq!(simulated, String::from_utf8(real).unwrap());
        pair.compare(&["PUBLISH", "a", "7"]);
        pair.compare(&["PUBSUB", "NUMSUB", "a", "b"]);
    }
}

#[test]
fn each_command_of_the_scripts_is_compared() {
    let compared: BTreeSet<_> =
        COMMANDS.split(',').filter_map(|it| it.split_whitespace().next()).collect();
    let mut called = BTreeSet::new();
    let folder = concat!(env!("CARGO_MANIFEST_DIR"), "/../../lib/src/node/redis/scripts");
    for file in std::fs::read_dir(folder).unwrap() {
        let code = std::fs::read_to_string(file.unwrap().path()).unwrap();
        let calls = code.split("call('").skip(1);
        called.extend(calls.map(|rest| rest.split('\'').next().unwrap().to_owned()));
    }
    assert!(called.contains("ZADD"), "{called:?}");
    called.retain(|name| !compared.contains(name.as_str()));
    assert!(called.is_empty(), "add to `COMMANDS` and to src/simulated/data.rs: {called:?}");
}
