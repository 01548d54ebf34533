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
        // block rust/2
    }
    first_page {
        // block lib/1
    }
    without_a_runtime {
        // block rust/5
    }
    pool {
        // block lib/2
    }
    provider {
        fn main() {
            // block lib/5
        }
    }
    test_of_the_first_page {
        // block lib/6
    }
    rslock {
        // block switching/12
    }
    standby {
        // block recipes/16
    }
    kubernetes {
        // block recipes/17
    }
}

mod losing {
    // block rust/3

    pub(crate) async fn run(redlock: &Redlock) -> Result<(), Error> {
        import(redlock).await
    }
}

mod hanging {
    // block rust/4

    pub(crate) async fn run(redlock: &Redlock) -> Result<(), Error> {
        import(redlock, &["a.csv", "b.csv"]).await
    }
}

mod renewing {
    // block rust/6

    pub(crate) async fn run(redlock: &Redlock, grant: &everlock::Grant) -> Result<(), Error> {
        let receipt = grant.receipt().expect("a single server gives receipts");
        renew(redlock, grant.owner(), Duration::from_secs(1), &receipt).await
    }
}

mod tracing {
    use std::sync::mpsc::{Sender, channel};
    use std::time::{Duration, SystemTime};

    use everlock::{LockEvent, LockEventKind, Redlock};
    use opentelemetry::KeyValue;
    use opentelemetry::trace::{Span as _, Status, Tracer, TracerProvider as _};
    use opentelemetry_sdk::error::OTelSdkResult;
    use opentelemetry_sdk::trace::{SdkTracerProvider, SpanData, SpanExporter};

    // block metrics/2

    #[derive(Debug)]
    struct Names(Sender<String>);

    impl SpanExporter for Names {
        async fn export(&self, batch: Vec<SpanData>) -> OTelSdkResult {
            batch.iter().for_each(|span| self.0.send(span.name.to_string()).unwrap());
            Ok(())
        }
    }

    pub(crate) async fn run() -> Result<(), Box<dyn std::error::Error>> {
        let (sender, names) = channel();
        let provider = SdkTracerProvider::builder().with_simple_exporter(Names(sender)).build();
        let tracer = provider.tracer("shop");
        let builder = Redlock::builder().node_urls(std::env::args().skip(1));
        let redlock = builder.on_event(move |event| record(&tracer, event)).connect().await?;
        redlock.mutex("traced").lock().await?.release().await?;
        for name in ["lock wait", "lock hold"] {
            assert_eq!(names.recv_timeout(Duration::from_mins(1))?, name);
        }
        Ok(())
    }
}

/// Calls the examples that are functions. The argument is the URL of a single server.
#[tokio::main]
async fn functions() -> Result<(), Box<dyn Error>> {
    let redlock = Redlock::builder().node_urls(std::env::args().skip(1)).connect().await?;
    losing::run(&redlock).await?;
    hanging::run(&redlock).await?;
    tracing::run().await?;
    let options = AcquireOptions::new().lease(Duration::from_secs(15));
    Ok(renewing::run(&redlock, &redlock.acquire("import", options).await?).await?)
}

fn main() -> ExitCode {
    match std::env::var("EXAMPLE").expect("EXAMPLE is set").as_str() {
        "functions" => functions().report(),
        example => run(example),
    }
}
