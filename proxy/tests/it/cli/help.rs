//! The help describes every command and every argument.

use crate::support::run;

/// Each command and the start of its description.
const COMMANDS: [(&[&str], &str); 27] = [
    (&["serve"], "Run the lock service"),
    (&["lock"], "Run a command while holding a lock"),
    (&["acquire"], "Acquire a lock"),
    (&["extend"], "Extend the lease"),
    (&["status"], "Show whether a lock is held"),
    (&["list"], "Show the held locks"),
    (&["revoke"], "End a lock whose holder is stuck"),
    (&["release"], "Release a lock"),
    (&["cluster"], "Initialise the Redis nodes"),
    (&["cluster", "init"], "Initialise new Redis nodes"),
    (&["cluster", "status"], "Show the state"),
    (&["cluster", "repair"], "Rebuild nodes"),
    (&["cluster", "restored"], "Make nodes safe"),
    (&["cluster", "resume"], "End the wait"),
    (&["cluster", "set"], "Change the maximum lease"),
    (&["cluster", "move"], "Move the deployment"),
    (&["cluster", "upgrade"], "Upgrade Redis nodes"),
    (&["keys"], "Create and delete API keys"),
    (&["keys", "create"], "Create an API key from a licence"),
    (&["keys", "delete"], "Delete an API key of a licence"),
    (&["keys", "issue"], "Create an API key with the secret"),
    (&["keys", "revoke"], "Delete an API key on the Redis nodes"),
    (&["health"], "Check a running proxy"),
    (&["tune"], "Suggest leases"),
    (&["openapi"], "Print the OpenAPI"),
    (&["completions"], "Print the completion script"),
    (&["man"], "Print the manual page"),
];

/// The names and texts of the entries in a section.
fn section(help: &str, title: &str) -> Vec<(String, String)> {
    let lines = help.lines().skip_while(|line| *line != title).skip(1);
    let mut entries: Vec<(String, String)> = Vec::new();
    for line in lines.take_while(|line| line.is_empty() || line.starts_with("  ")) {
        let text = line.trim();
        let indent = line.len() - line.trim_start().len();
        let begins = indent <= 6 && !text.is_empty();
        if begins {
            // The text follows after two spaces, or on the next line.
            let (name, text) = text.split_once("  ").unwrap_or((text, ""));
            entries.push((name.to_owned(), text.trim().to_owned()));
        } else if let Some((_, known)) = entries.last_mut() {
            known.push_str(text);
        }
    }
    entries
}

#[tokio::test]
async fn every_command_and_every_argument_is_described() {
    let mut listed = 0;
    for command in [&[][..], &["cluster"], &["keys"]] {
        let (_, help) = run(&[command, &["--help"]].concat(), &[]).await;
        for (name, about) in section(&help, "Commands:") {
            if name == "help" {
                continue;
            }
            let path = [command, &[name.as_str()]].concat();
            let known = COMMANDS.iter().find(|(known, _)| *known == path);
            let (_, words) = known.unwrap_or_else(|| panic!("{path:?} is not in the list"));
            assert!(about.starts_with(words), "{path:?}: {about}");
            listed += 1;
        }
    }
    assert_eq!(listed, COMMANDS.len(), "all are listed");
    for (command, words) in COMMANDS {
        let (status, help) = run(&[command, &["--help"]].concat(), &[]).await;
        assert!(status.success(), "{command:?}");
        assert!(help.starts_with(words), "{command:?}: {help}");
        let titles = help.lines().filter(|line| line.ends_with(':') && !line.starts_with(' '));
        let titles = titles.filter(|title| *title != "Examples:");
        let arguments = titles.flat_map(|title| section(&help, title));
        let arguments: Vec<_> = arguments.collect();
        assert!(!arguments.is_empty(), "{help}");
        for (name, text) in arguments {
            assert!(text.len() > 9, "{command:?} {name} is not described: {text:?}");
        }
    }
}

#[tokio::test]
async fn each_main_command_shows_examples_of_itself() {
    let others = [["cluster"], ["keys"], ["openapi"], ["completions"], ["man"]];
    for (command, _) in COMMANDS.iter().filter(|(it, _)| !others.iter().any(|other| other == it)) {
        let (_, help) = run(&[command, &["--help"][..]].concat(), &[]).await;
        let (examples, start) =
            (section(&help, "Examples:"), format!("everlock {}", command.join(" ")));
        let fit = examples.iter().all(|(example, _)| example.starts_with(&start));
        assert!(fit && !examples.is_empty(), "{help}");
    }
}
