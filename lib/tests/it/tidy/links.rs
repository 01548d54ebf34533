//! Hazard: a link in the manual, a message or a deployment file leads nowhere in a clone.

use std::fs;
use std::path::{Path, PathBuf};

/// Folders with files that tools have written.
const GENERATED: [&str; 4] = ["target", "node_modules", "dist", "build"];

fn root() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR")).parent().unwrap()
}

fn files(folder: &Path) -> Vec<PathBuf> {
    let mut found = Vec::new();
    for entry in fs::read_dir(folder).unwrap() {
        let path = entry.unwrap().path();
        let name = path.file_name().unwrap().to_string_lossy();
        if path.is_dir() && !name.starts_with('.') && !GENERATED.contains(&&*name) {
            found.extend(files(&path));
        } else if path.is_file() {
            found.push(path);
        }
    }
    found
}

/// The lines of a page outside of its code blocks.
fn prose(page: &Path) -> Vec<String> {
    let text = fs::read_to_string(page).unwrap();
    text.split("```").step_by(2).flat_map(str::lines).map(str::to_owned).collect()
}

/// The targets of `[text](target)` and `[name]: target`.
fn targets(line: &str) -> Vec<&str> {
    let defined = line.strip_prefix('[').and_then(|rest| rest.split_once("]: "));
    let inline = line.split("](").skip(1).filter_map(|rest| rest.split_once(')'));
    inline.map(|(target, _)| target).chain(defined.map(|(_, target)| target)).collect()
}

/// The anchor that GitHub gives a heading.
fn anchor(line: &str) -> Option<String> {
    let title = line.strip_prefix('#')?.trim_start_matches('#').trim().to_lowercase();
    let kept = title.chars().filter(|it| it.is_alphanumeric() || " -_".contains(*it));
    Some(kept.collect::<String>().replace(' ', "-"))
}

/// Whether a link of this page leads to a file and a heading that exist. Links to other sites are not followed.
fn works(page: &Path, target: &str) -> bool {
    if target.contains("://") {
        return !target.contains("github.com/everlock");
    }
    let (file, heading) = target.split_once('#').unwrap_or((target, ""));
    let file = if file.is_empty() { page.to_owned() } else { page.with_file_name(file) };
    let is_heading = |line: &String| anchor(line).is_some_and(|it| it == heading);
    file.exists() && (heading.is_empty() || prose(&file).iter().any(is_heading))
}

#[test]
fn each_link_of_each_page_works() {
    let (mut count, mut broken) = (0, Vec::new());
    for page in files(root()).into_iter().filter(|it| it.extension() == Some("md".as_ref())) {
        for target in prose(&page).iter().flat_map(|line| targets(line)) {
            count += 1;
            broken.extend((!works(&page, target)).then(|| format!("{}: {target}", page.display())));
        }
    }
    assert!(count > 100 && broken.is_empty(), "of {count} links:\n{}", broken.join("\n"));
}

#[test]
fn each_page_that_a_program_or_a_deployment_file_names_exists() {
    let folders = [
        "lib/src",
        "http-api/src",
        "proxy/src",
        "sdk/binding/src",
        "deploy",
        "scripts",
        "docs/examples",
    ];
    let others = ["lib/README.md", "CONTRIBUTING.md", "docker-compose.yml", "Dockerfile"];
    let sources = folders.iter().flat_map(|folder| files(&root().join(folder)));
    let mut count = 0;
    for source in sources.chain(others.map(|file| root().join(file))) {
        let text = String::from_utf8_lossy(&fs::read(&source).unwrap()).into_owned();
        let words = text.split(|it: char| !it.is_alphanumeric() && !"/.-_#".contains(it));
        for word in words.filter(|word| word.starts_with("docs/") && word.contains(".md")) {
            count += 1;
            let target = word.trim_end_matches('.');
            assert!(works(&root().join("README.md"), target), "{}: {target}", source.display());
        }
    }
    assert!(count > 50, "{count}");
}

#[test]
fn the_first_page_of_rustdoc_links_to_no_file() {
    for target in prose(&root().join("lib/README.md")).iter().flat_map(|line| targets(line)) {
        assert!(target.contains("://") || target.starts_with('#'), "{target}");
    }
}

#[test]
fn each_alert_links_to_its_runbook() {
    let alerts = fs::read_to_string(root().join("deploy/prometheus/alerts.yml")).unwrap();
    let alerts: Vec<_> = alerts.split("- alert: ").skip(1).collect();
    assert!(alerts.len() > 10);
    for alert in alerts {
        let target = alert.lines().find_map(|line| line.trim().strip_prefix("runbook_url: "));
        assert!(target.is_some_and(|it| works(&root().join("README.md"), it)), "{alert}");
    }
}

#[test]
fn missing_files_and_headings_are_noticed() {
    let readme = root().join("README.md");
    assert!(
        works(&readme, "docs/reference/http-api.md#post-lockacquire") && works(&readme, "#clients")
    );
    for target in [
        "docs/none.md",
        "docs/reference/http-api.md#none",
        "#none",
        "https://github.com/everlock/x",
    ] {
        assert!(!works(&readme, target), "{target}");
    }
}
