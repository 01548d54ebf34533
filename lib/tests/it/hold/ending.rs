//! Hazard: a program that ends and leaves its locks held.
//!
//! Each program is a child process with this test binary. It ends like `main`: its runtime is dropped, and
//! the process exits at once.

use std::io::{BufRead as _, BufReader, Read as _};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::process::{Child, Stdio, exit};

use everlock::lease::{Lease as _, LeaseOptions};
use tokio::runtime::{Builder, Runtime};

use crate::support::prelude::*;

/// The environment variable with a program's nodes, its ending and its threads, `one` or `many`.
const PROGRAM: &str = "EVERLOCK_ENDING";
const NAME: &str = "hold::ending::a_program_that_ends_releases_its_locks";
/// Far longer than a program waits for nodes that don't respond, and far shorter than a lease.
const PROMPTLY: Duration = Duration::from_secs(5);

/// The ways in which a program ends. The last one calls `std::process::exit`, which releases nothing.
const ENDINGS: [&str; 6] =
    ["error-under-guard", "panic-in-with-lock", "task-with-guard", "waiters", "lease", "exit"];

/// Reports that the lock is held, and waits until the parent closes the pipe.
fn hold() {
    println!("held");
    let _ = std::io::stdin().read(&mut [0]);
}

async fn work(nodes: &str, ending: &str, lock: &str) -> Result<(), Box<dyn std::error::Error>> {
    let redlock = bare().node_urls(nodes.split(',')).connect().await?;
    let options = AcquireOptions::new().lease(MINUTE);
    match ending {
        "error-under-guard" => {
            let _guard = redlock.lock(lock, options).await?;
            hold();
            Err("something else failed")?;
        }
        "panic-in-with-lock" => {
            std::panic::set_hook(Box::new(|_| {}));
            let work = async |_| {
                hold();
                panic!("on purpose");
            };
            let _: Outcome<()> = redlock.with_lock(lock, options, work).await?;
        }
        "task-with-guard" => {
            let guard = redlock.lock(lock, options).await?;
            tokio::spawn(async move {
                std::future::pending::<()>().await;
                drop(guard);
            });
            hold();
        }
        "waiters" => {
            let _guard = redlock.lock(lock, options).await?;
            for _ in 0..3 {
                let mutex = redlock.mutex(lock).lease(MINUTE);
                tokio::spawn(async move {
                    let _guard = mutex.lock().await;
                    std::future::pending::<()>().await;
                });
            }
            sleep(ms(100)).await;
            hold();
        }
        "lease" => {
            let options = LeaseOptions::builder(lock, "owner").ttl(MINUTE);
            let lease = redlock.lease(options.build()?)?;
            assert!(lease.acquire().await?);
            hold();
        }
        _ => {
            let _guard = redlock.lock(lock, options).await?;
            hold();
            exit(0);
        }
    }
    Ok(())
}

/// Runs the program like `#[tokio::main]`, and exits.
fn run(program: &str) -> ! {
    let [nodes, ending, threads] = program.split(' ').collect::<Vec<_>>()[..] else {
        panic!("{program}");
    };
    let main = || {
        let mut builder = match threads {
            "one" => Builder::new_current_thread(),
            _ => Builder::new_multi_thread(),
        };
        let runtime = builder.enable_all().build().unwrap();
        let lock = format!("{ending}-{threads}");
        runtime.block_on(work(nodes, ending, &lock)).is_ok()
    };
    match catch_unwind(AssertUnwindSafe(main)) {
        Ok(true) => exit(0),
        Ok(false) => exit(1),
        Err(_) => exit(101),
    }
}

/// A child process that holds its lock. Dropping this value kills it.
struct Program {
    process: Child,
    lock: String,
}

impl Program {
    fn start(cluster: &RedisCluster, ending: &str, threads: &str) -> Self {
        let program = format!("{} {ending} {threads}", cluster.urls().join(","));
        let mut process = std::process::Command::new(std::env::current_exe().unwrap())
            .args(["--exact", NAME, "--nocapture"])
            .env(PROGRAM, program)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .unwrap();
        let lock = format!("{ending}-{threads}");
        let output = BufReader::new(process.stdout.as_mut().unwrap()).lines();
        let is_held = output.map_while(Result::ok).any(|line| line == "held");
        assert!(is_held, "{lock} is not held");
        Self { process, lock }
    }

    /// The number of these servers on which its lock is held.
    fn locks(&self, servers: &[RedisServer]) -> usize {
        let has = |server: &&RedisServer| locks_on(server).contains(&self.lock);
        servers.iter().filter(has).count()
    }

    /// Closes its standard input, which ends it. Returns how long that took.
    fn end(&mut self) -> Duration {
        let started = Instant::now();
        self.process.wait().unwrap();
        started.elapsed()
    }
}

impl Drop for Program {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

fn five_servers() -> RedisCluster {
    Runtime::new().unwrap().block_on(real(5)).0
}

#[test]
fn a_program_that_ends_releases_its_locks() {
    if let Ok(program) = std::env::var(PROGRAM) {
        run(&program);
    }
    let cluster = &five_servers();
    std::thread::scope(|scope| {
        for (ending, threads) in ENDINGS.iter().flat_map(|&of| [(of, "one"), (of, "many")]) {
            scope.spawn(move || {
                let mut program = Program::start(cluster, ending, threads);
                program.end();
                let left = program.locks(cluster.servers());
                let stays = ending == "exit";
                assert_eq!(left >= 3, stays, "{}: {left} left", program.lock);
            });
        }
    });
}

#[test]
fn a_program_does_not_wait_long_for_nodes_that_hang() {
    let cluster = five_servers();
    let ending = |paused: &[usize]| {
        let start = |threads| Program::start(&cluster, ENDINGS[0], threads);
        let mut programs = ["one", "many"].map(start);
        for node in paused {
            cluster.pause(*node);
        }
        let took = programs.each_mut().map(Program::end);
        assert!(took.iter().all(|took| *took < PROMPTLY), "{took:?}");
        programs
    };
    let programs = ending(&[0, 1]);
    let left = programs.map(|program| program.locks(&cluster.servers()[2..]));
    assert_eq!(left, [0, 0], "the lock is free on a quorum");
    cluster.resume(0);
    cluster.resume(1);
    // Without a quorum, a program must not wait long either.
    ending(&[0, 1, 2, 3, 4]);
}

#[test]
fn a_program_releases_its_lock_on_all_nodes_that_a_quorum_needs() {
    let cluster = five_servers();
    cluster.kill(0);
    cluster.kill(1);
    // The program could end too early at any of them.
    for _ in 0..10 {
        for threads in ["one", "many"] {
            let mut program = Program::start(&cluster, ENDINGS[0], threads);
            program.end();
            assert_eq!(program.locks(&cluster.servers()[2..]), 0);
        }
    }
}
