//! The Rust client of the situations. `../README.md` describes its lines.

use std::io::stdin;
use std::time::Duration;

use everlock::Error;
use everlock::blocking::Redlock;

fn main() -> Result<(), Error> {
    let arguments: Vec<_> = std::env::args().collect();
    let node_timeout = std::env::var("NODE_TIMEOUT").ok().and_then(|it| time(&it));
    let mut builder = everlock::Redlock::builder()
        .node_urls(&arguments[2..])
        .node_timeout(node_timeout.unwrap_or(Duration::from_secs(1)));
    if let Some(patience) = time(&arguments[1]).filter(|it| !it.is_zero()) {
        builder = builder.patience(patience);
    }
    let locks = builder.connect_blocking()?;
    println!("ready");
    serve(&locks);
    Ok(())
}

fn time(millis: &str) -> Option<Duration> {
    millis.parse().ok().map(Duration::from_millis)
}

fn serve(locks: &Redlock) {
    loop {
        let mut line = String::new();
        stdin().read_line(&mut line).expect("the input is text");
        let [name, kind, wait, lease, min_hold] = line.split_whitespace().collect::<Vec<_>>()[..]
        else {
            return;
        };
        // The handles have the same setters, but no common trait.
        macro_rules! with_options {
            ($handle:expr) => {{
                let mut lock =
                    $handle.fifo(kind == "fifo").min_hold(time(min_hold).unwrap_or_default());
                if let Some(lease) = time(lease).filter(|it| !it.is_zero()) {
                    lock = lock.lease(lease);
                }
                lock.max_wait(time(wait).unwrap_or(Duration::MAX))
            }};
        }
        let work = || {
            println!("held");
            serve(locks);
        };
        let outcome = match kind {
            "read" => with_options!(locks.rw_lock(name)).with_read(|_| work()),
            "permit" => with_options!(locks.semaphore(name, 2)).with_permit(|_| work()),
            _ => with_options!(locks.mutex(name)).with_lock(|_| work()),
        };
        match outcome {
            Ok(()) => println!("done"),
            Err(error @ Error::Contended { .. }) => println!("busy {error}"),
            Err(error) => println!("{} {error}", error.code()),
        }
    }
}
