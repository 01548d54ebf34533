//! Asks the operator of `cluster init` whether empty servers are new.

use std::io::{self, IsTerminal, Write};

const QUESTION: &str = "These servers are empty. If they have lost their data, locks may still be held, so new \
    locks must pause first.\nAre they new, so that no lock has ever been held on them? [y/N] ";

/// Whether a person can read the question and answer it.
pub(super) fn can_be_asked() -> bool {
    io::stdin().is_terminal() && io::stderr().is_terminal()
}

/// Any answer but yes means no.
pub(super) async fn are_servers_new() -> bool {
    let ask = || {
        write!(io::stderr(), "{QUESTION}").ok()?;
        io::stdin().lines().next()?.ok()
    };
    let answer = tokio::task::spawn_blocking(ask).await.ok().flatten().unwrap_or_default();
    matches!(&*answer.trim().to_lowercase(), "y" | "yes")
}
