//! The examples for Rust in one program. The variable `EXAMPLE` names the one to run.

use std::error::Error;
use std::process::{ExitCode, Termination};
use std::time::Duration;

use everlock::{AcquireOptions, Redlock};

/// Makes a module of each example that has a `main`, and a function that runs one of them.
macro_rules! programs {
    ($($name:ident { $($example:tt)* })*) => {
        $(mod $name {
            $($example)*

            pub(crate) fn run() -> impl std::process::Termination {
                main()
            }
        })*

        fn run(example: &str) -> ExitCode {
            match example {
                $(stringify!($name) => $name::run().report(),)*
                _ => panic!("there is no example {example}"),
            }
        }
    };
}

programs! {
    five_nodes {
        // block readme/5
    }
    one_node {
        // block rust/1
    }
    first_page {
        // block lib/1
    }
    without_a_runtime {
        // block rust/4
    }
    pool {
        // block lib/2
    }
    provider {
        fn main() {
            // block lib/5
        }
    }
    test_of_the_guide {
        // block rust/5
    }
    test_of_the_first_page {
        // block lib/6
    }
    rslock {
        // block switching-from-other-libraries/7
    }
    standby {
        // block leader-election/6
    }
    kubernetes {
        // block leader-election/8
    }
    election {
        // block leader_election.rs
    }
}

mod losing {
    // block rust/2

    pub(crate) async fn run(redlock: &Redlock) -> Result<(), Error> {
        import(redlock).await
    }
}

mod hanging {
    // block rust/3

    pub(crate) async fn run(redlock: &Redlock) -> Result<(), Error> {
        import(redlock, &["a.csv", "b.csv"]).await
    }
}

mod upgrading {
    // block rust-library/1

    pub(crate) async fn run(redlock: &Redlock) -> Result<(), Error> {
        refresh(redlock).await?;
        let other = redlock.rw_lock("catalogue").read().await?;
        refresh(redlock).await?;
        other.release().await
    }
}

mod renewing {
    // block rust-library/2

    pub(crate) async fn run(redlock: &Redlock, grant: &everlock::Grant) -> Result<(), Error> {
        let receipt = grant.receipt().expect("a single server gives receipts");
        renew(redlock, grant.owner(), Duration::from_secs(1), &receipt).await
    }
}

/// Calls the examples that are functions. The argument is the URL of a single server.
#[tokio::main]
async fn functions() -> Result<(), Box<dyn Error>> {
    let redlock = Redlock::builder().node_urls(std::env::args().skip(1)).connect().await?;
    losing::run(&redlock).await?;
    hanging::run(&redlock).await?;
    upgrading::run(&redlock).await?;
    let options = AcquireOptions::new().lease(Duration::from_secs(15));
    Ok(renewing::run(&redlock, &redlock.acquire("import", options).await?).await?)
}

fn main() -> ExitCode {
    match std::env::var("EXAMPLE").expect("EXAMPLE is set").as_str() {
        "functions" => functions().report(),
        example => run(example),
    }
}
