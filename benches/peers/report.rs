//! Writes the tables into a Markdown file between two marks, and the charts next to the file.

use std::fmt::Write as _;
use std::path::Path;
use std::process::Command;

use crate::table::Table;
use crate::{Plan, drawing};

const BEGIN: &str = "<!-- figures: begin -->\n";
const END: &str = "<!-- figures: end -->\n";

/// Replaces the text between the marks.
pub(crate) fn write(file: &Path, plan: Plan, tables: &[Table]) {
    let old = std::fs::read_to_string(file).expect("the report can be read");
    let begin = old.find(BEGIN).expect("the first mark exists") + BEGIN.len();
    let end = old.find(END).expect("the last mark exists");
    let mut text = old[..begin].to_owned();
    text += &machine(plan);
    let chart = |picture: &Path, label: &str, svg: Option<String>| {
        let Some(svg) = svg else {
            return String::new();
        };
        std::fs::write(picture, svg).expect("the chart can be written");
        format!("\n![{label}]({})\n", picture.file_name().unwrap_or_default().to_string_lossy())
    };
    text += &chart(&file.with_extension("svg"), "Locks per second", drawing::bars(tables));
    for table in tables {
        let (title, about) = (table.title, table.about);
        let _ = write!(text, "\n### {title}\n\n{about}\n\n{table}");
        let (picture, svg) = (file.with_file_name("failover.svg"), drawing::timelines(table));
        text += &chart(&picture, "Locks per second through a failover", svg);
    }
    text.push('\n');
    text += &old[end..];
    std::fs::write(file, text).expect("the report can be written");
}

fn machine(plan: Plan) -> String {
    let first_line = |program: &str, args: &[&str]| {
        let output = Command::new(program).args(args).output().ok();
        let text = output.map(|output| String::from_utf8_lossy(&output.stdout).into_owned());
        let text = text.unwrap_or_default();
        text.lines().next().unwrap_or("not installed").to_owned()
    };
    let cpu = std::fs::read_to_string("/proc/cpuinfo").unwrap_or_default();
    let model = cpu.lines().find_map(|line| line.strip_prefix("model name"));
    let model = model.map_or("unknown", |line| line.trim_start_matches([' ', '\t', ':']));
    let cores = std::thread::available_parallelism().map_or(1, std::num::NonZero::get);
    let kernel = std::fs::read_to_string("/proc/sys/kernel/osrelease").unwrap_or_default();
    let mut parts = kernel.trim().splitn(3, '.');
    let release = [parts.next(), parts.next()].map(Option::unwrap_or_default);
    let release = release.join(".");
    format!(
        "{cores} cores ({model}), Linux {release}, {}, {}, {}, rslock 0.10; {} on {}. Medians of {} \
         rounds of {} s each, with the lowest and highest in brackets.\n",
        first_line("redis-server", &["--version"]).split(" sha").next().unwrap_or_default(),
        first_line("etcd", &["--version"]),
        first_line("rustc", &["--version"]),
        first_line("git", &["log", "-1", "--format=commit %h"]),
        first_line("date", &["-u", "+%Y-%m-%d"]),
        plan.rounds,
        plan.time.as_secs(),
    )
}
