//! Turns the results of a run into a report.

use std::fs;
use std::path::Path;
use std::process::Command;

use everlock_benches::{Chart, Report};

use crate::table::Table;
use crate::{Plan, drawing};

pub(crate) fn write(file: &Path, plan: Plan, ratios: Option<&Table>, tables: &[Table]) {
    let text = |table: &Table| format!("{}\n\n{table}", table.about);
    let chart = |file, label, svg: Option<String>| Some(Chart { file, label, svg: svg? });
    let timelines = tables.iter().find_map(drawing::timelines);
    let charts = [
        chart("benchmarks.svg", "Locks per second", drawing::bars(tables)),
        chart("failover.svg", "Locks per second through a failover", timelines),
    ];
    let report = Report {
        machine: format!(
            "{} Each figure is a median. For locks without a rival, the clients take {} shuffled turns of 50 ms, and \
             the brackets have the quartiles. Other loads have up to {} rounds of {} s, and the brackets have the \
             lowest and the highest.\n",
            machine(),
            plan.in_short_turns().rounds,
            plan.rounds,
            plan.time.as_secs_f64()
        ),
        ratios: ratios.map_or_default(text),
        charts: charts.into_iter().flatten().collect(),
        tables: tables.iter().map(|table| (table.title, text(table))).collect(),
    };
    report.write(file);
}

/// Replaces the section of the page that has this table and its chart.
pub(crate) fn write_overload(file: &Path, table: &Table) {
    let chart = "![Locks per second by the number of clients](overload.svg)\n\n";
    write_section(file, "overload", chart, table);
    fs::write(file.with_file_name("overload.svg"), drawing::curves(table))
        .expect("it can be written");
}

/// Replaces the text between the marks with this `name` by a `lead` and the table.
pub(crate) fn write_section(file: &Path, name: &str, lead: &str, table: &Table) {
    let [begin, end] = ["begin", "end"].map(|mark| format!("<!-- {name}: {mark} -->\n"));
    let old = fs::read_to_string(file).expect("the page can be read");
    let (before, rest) = old.split_once(&begin).expect("the first mark exists");
    let (_, after) = rest.split_once(&end).expect("the last mark exists");
    let section = format!("{lead}{}\n\n{table}\n{}\n", table.about, machine());
    fs::write(file, format!("{before}{begin}{section}{end}{after}")).expect("it can be written");
}

fn machine() -> String {
    let first_line = |program: &str, args: &[&str]| {
        let output = Command::new(program).args(args).output().ok();
        let text = output.map(|output| String::from_utf8_lossy(&output.stdout).into_owned());
        let text = text.unwrap_or_default();
        text.lines().next().map_or_else(|| format!("no {program}"), str::to_owned)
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
        "{cores} cores ({model}), Linux {release}, {}, {}, {}, rslock 0.10; {} on {}.",
        first_line("redis-server", &["--version"]).split(" sha").next().unwrap_or_default(),
        first_line("etcd", &["--version"]),
        first_line("rustc", &["--version"]),
        first_line("git", &["log", "-1", "--format=commit %h"]),
        first_line("date", &["-u", "+%Y-%m-%d"]),
    )
}
