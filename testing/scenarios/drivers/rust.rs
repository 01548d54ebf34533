//! The Rust client of the situations. `../README.md` describes its lines.

use std::io::stdin;
use std::time::Duration;

use everlock::Error;
use everlock::blocking::Redlock;

fn main() -> Result<(), Error> {
    let arguments: Vec<_> = std::env::args().collect();
    let mut builder = everlock::Redlock::builder()
        .node_urls(&arguments[2..])
        .node_timeout(Duration::from_secs(1));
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
        let mut lock =
            locks.mutex(name).fifo(kind == "fifo").min_hold(time(min_hold).unwrap_or_default());
        if let Some(lease) = time(lease).filter(|it| !it.is_zero()) {
            lock = lock.lease(lease);
        }
        let outcome = lock.max_wait(time(wait).unwrap_or(Duration::MAX)).with_lock(|_| {
            println!("held");
            serve(locks);
        });
        match outcome {
            Ok(()) => println!("done"),
            Err(error @ Error::Contended { .. }) => println!("busy {error}"),
            Err(error) => println!("{} {error}", error.code()),
        }
    }
}
