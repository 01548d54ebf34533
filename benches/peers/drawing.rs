//! Draws the locks per second: as bars, by the number of clients, and in the course of a failover.

use std::fmt::Write as _;

use crate::table::{Row, Table, count, number, whole};
use crate::{failover, overload};

const WIDTH: f64 = 860.0;
const LEFT: f64 = 220.0;
const BAR: f64 = 18.0;
const STEP: f64 = 24.0;

/// A group of bars: its heading, and each bar's name and length.
type Group = (String, Vec<(&'static str, f64)>);

/// The bar chart as SVG, if there is anything to draw.
pub(crate) fn bars(tables: &[Table]) -> Option<String> {
    let wanted = [
        ("One key per task", "64 tasks", "locks/s"),
        ("One key, one process", "64 tasks, 0 ms", "locks/s"),
        ("Over HTTP", "64 connections", "locks/s"),
    ];
    let group = |(title, load, column): (&str, &str, &str)| {
        let table = tables.iter().find(|table| table.title == title)?;
        let rows = table.rows.iter().filter(|row| row.load == load);
        let bar = |row: &Row| Some((row.locker, row.of_column(column)?.1));
        let bars: Vec<_> = rows.filter_map(bar).collect();
        Some((format!("{title}, {load}: {column}"), bars))
    };
    let groups: Vec<Group> = wanted.into_iter().filter_map(group).collect();
    (!groups.is_empty()).then(|| draw_bars(&groups))
}

fn draw_bars(groups: &[Group]) -> String {
    let mut body = String::new();
    let mut y = 10.0;
    for (heading, bars) in groups {
        y += 22.0;
        let _ = writeln!(body, r#"<text class="h" x="10" y="{y}">{heading}</text>"#);
        y += 10.0;
        let longest = bars.iter().map(|(_, value)| *value).fold(1.0, f64::max);
        for (name, value) in bars {
            let length = (value / longest * (WIDTH - LEFT - 90.0)).max(1.0);
            let class = if name.starts_with("everlock") { "us" } else { "peer" };
            let (middle, end) = (y + BAR - 5.0, LEFT + length + 8.0);
            let _ = writeln!(
                body,
                r#"<text class="n" x="{}" y="{middle}">{name}</text><rect class="{class}" x="{LEFT}" y="{y}" width="{length:.1}" height="{BAR}" rx="3"/><text x="{end:.1}" y="{middle}">{value:.0}</text>"#,
                LEFT - 10.0,
            );
            y += STEP;
        }
        y += 10.0;
    }
    svg("Locks per second", &body, y)
}

/// One panel for each row that has a timeline, each with its own scale.
pub(crate) fn timelines(table: &Table) -> Option<String> {
    const HEIGHT: f64 = 120.0;
    const MARGIN: f64 = 70.0;
    let (mut body, mut y) = (String::new(), 10.0);
    for row in &table.rows {
        let (rates, pause) = row.median_timeline()?;
        let (step, before) = (failover::STEP.as_secs_f64(), failover::BEFORE.as_secs_f64());
        let seconds = rates.len() as f64 * step;
        let x = |time: f64| MARGIN + time / seconds * (WIDTH - MARGIN - 30.0);
        let (heading, top, bottom) = (y + 22.0, y + 40.0, y + 40.0 + HEIGHT);
        let highest = rates.iter().copied().fold(1.0, f64::max);
        let class = if row.locker == "everlock" { "us" } else { "peer" };
        let _ = writeln!(
            body,
            r#"<text class="h" x="10" y="{heading}">{}, {} is killed: locks per second; the longest pause is {} ms</text>"#,
            row.locker,
            row.load,
            number(pause),
        );
        let _ = write!(body, r#"<path class="{class}" d="M{MARGIN} {bottom}"#);
        for (index, rate) in rates.iter().enumerate() {
            let (level, end) = (bottom - rate / highest * HEIGHT, x((index + 1) as f64 * step));
            let _ = write!(body, "V{level:.1}H{end:.1}");
        }
        let (kill, left) = (x(before), MARGIN - 8.0);
        let _ = writeln!(
            body,
            r#"V{bottom}Z"/><path class="kill" d="M{kill:.1} {}V{bottom}"/><text class="n" x="{left}" y="{}">{}</text><text class="n" x="{left}" y="{bottom}">0</text>"#,
            top - 8.0,
            top + 10.0,
            number(highest),
        );
        for second in (0..).map(f64::from).take_while(|second| *second <= seconds + step / 2.0) {
            let (at, line, time) = (x(second), bottom + 18.0, second - before);
            let _ = writeln!(body, r#"<text class="m" x="{at:.1}" y="{line}">{time} s</text>"#);
        }
        y = bottom + 30.0;
    }
    Some(svg("Locks per second through a failover", &body, y))
}

/// One panel for the library and one for HTTP: the locks per second, by the logarithm of the number of clients.
pub(crate) fn curves(table: &Table) -> String {
    const TOP: f64 = 70.0;
    const BOTTOM: f64 = 250.0;
    const PANEL: f64 = 320.0;
    let mut body = String::new();
    for ((unit, sizes), left) in overload::SIZES.into_iter().zip([70.0, 500.0]) {
        let rate = |name, size| {
            let row =
                table.rows.iter().find(|it| it.locker == name && it.load == count(size, unit));
            Some((size, row?.of_column("locks/s")?.1))
        };
        let curves = [("everlock", "us", 0.0), ("rslock", "peer", 90.0)]
            .map(|(name, class, at)| (name, class, left + at, sizes.map(|size| rate(name, size))));
        let rates = curves.iter().flat_map(|curve| curve.3).flatten();
        let highest = rates.map(|(_, rate)| rate).fold(1.0, f64::max);
        let span = |size: usize| (size as f64 / sizes[0] as f64).ln();
        let x = |size| left + span(size) / span(sizes[3]) * PANEL;
        let (label, most) = (left - 10.0, number(highest));
        let _ = writeln!(
            body,
            r#"<text class="h" x="{left}" y="24">Locks per second, by the number of {unit}s</text><path class="peer" d="M{left} {TOP}V{BOTTOM}h{PANEL}v1h-{PANEL}h-1V{TOP}Z"/><text class="n" x="{label}" y="{TOP}" dy="4">{most}</text><text class="n" x="{label}" y="{BOTTOM}">0</text>"#
        );
        for size in sizes {
            let (at, size) = (x(size), whole(size));
            let _ = writeln!(body, r#"<text class="m" x="{at:.1}" y="270">{size}</text>"#);
        }
        for (name, class, key, rates) in curves {
            let mut points = String::new();
            for (size, rate) in rates.into_iter().flatten() {
                let (x, y) = (x(size), BOTTOM - rate / highest * (BOTTOM - TOP));
                let _ = write!(points, "{x:.1},{y:.1} ");
                let _ = write!(body, r#"<circle class="{class}" cx="{x:.1}" cy="{y:.1}" r="4"/>"#);
            }
            let _ = writeln!(
                body,
                r#"<polyline class="{class}-line" fill="none" stroke-width="2" points="{points}"/><circle class="{class}" cx="{key}" cy="44" r="4"/><text x="{key}" dx="10" y="48">{name}</text>"#
            );
        }
    }
    svg("Locks per second by the number of clients", &body, 285.0)
}

fn svg(label: &str, body: &str, height: f64) -> String {
    format!(
        r#"<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 {WIDTH} {height}" role="img" aria-label="{label}">
<style>
  text {{ font: 13px system-ui, sans-serif; fill: #57606a }}
  .h {{ font-weight: 600; font-size: 15px; fill: #24292f }}
  .n {{ text-anchor: end }}
  .m {{ text-anchor: middle }}
  .kill {{ stroke: #cf222e; stroke-width: 2; stroke-dasharray: 4 3 }}
  .us {{ fill: #0b7a75 }}
  .peer {{ fill: #b6bec8 }}
  .us-line {{ stroke: #1f9991 }}
  .peer-line {{ stroke: #8c959f }}
  @media (prefers-color-scheme: dark) {{
    text {{ fill: #9ba5b0 }} .h {{ fill: #e6edf3 }} .us {{ fill: #3fb8af }} .peer {{ fill: #4b5563 }}
  }}
</style>
{body}</svg>
"#
    )
}
