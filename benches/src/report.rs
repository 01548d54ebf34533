//! The files of a report: the ratios and charts in an existing page, and all tables in a page beside it.

use std::fmt::Write as _;
use std::fs;
use std::path::Path;

const BEGIN: &str = "<!-- figures: begin -->\n";
const END: &str = "<!-- figures: end -->\n";
const TABLES: &str = "tables.md";

/// A picture of a report.
#[derive(Debug)]
pub struct Chart {
    /// The name of its file.
    pub file: &'static str,
    /// Its alternative text.
    pub label: &'static str,
    /// The content of its file.
    pub svg: String,
}

/// The results of a run. Each text is Markdown, and ends with a line break.
#[derive(Debug)]
pub struct Report {
    /// The machine, the versions and the number of rounds.
    pub machine: String,
    /// The table of ratios.
    pub ratios: String,
    /// The pictures below the ratios.
    pub charts: Vec<Chart>,
    /// The title and the text of each other table.
    pub tables: Vec<(&'static str, String)>,
}

impl Report {
    /// Replaces the text between the two marks of the page, and writes the other files into its folder.
    pub fn write(&self, page: &Path) {
        let old = fs::read_to_string(page).expect("the page can be read");
        let (before, rest) = old.split_once(BEGIN).expect("the first mark exists");
        let (_, after) = rest.split_once(END).expect("the last mark exists");
        let mut text = format!("{before}{BEGIN}{}", self.ratios);
        for Chart { file, label, svg } in &self.charts {
            fs::write(page.with_file_name(file), svg).expect("the chart can be written");
            let _ = writeln!(text, "\n![{label}]({file})");
        }
        let _ = write!(text, "\n{}{END}{after}", self.machine);
        fs::write(page, text).expect("the page can be written");

        let name = page.file_name().unwrap_or_default().display();
        let mut text = format!(
            "# Benchmark tables\n\n`scripts/bench` writes this file. [{name}]({name}) has the ratios \
             and the method.\n\n{}",
            self.machine
        );
        for (title, table) in &self.tables {
            let _ = write!(text, "\n## {title}\n\n{table}");
        }
        fs::write(page.with_file_name(TABLES), text).expect("the tables can be written");
    }
}

#[cfg(test)]
mod tests {
    use everlock_testkit::TempDir;

    use super::*;

    #[test]
    fn a_run_replaces_the_figures_of_the_last_one_and_keeps_the_other_text() {
        let dir = TempDir::new("report");
        let page = dir.path().join("results.md");
        fs::write(&page, include_str!("../results.md")).unwrap();
        fs::write(dir.path().join(TABLES), "## Old table\n").unwrap();
        let read = |name: &str| fs::read_to_string(dir.path().join(name)).unwrap();
        let old = read("results.md");
        let report = Report {
            machine: "2 cores\n".to_owned(),
            ratios: "| ratio |\n".to_owned(),
            charts: vec![Chart { file: "bars.svg", label: "Bars", svg: "<svg/>".to_owned() }],
            tables: vec![("First", "| 1 |\n".to_owned()), ("Second", "| 2 |\n".to_owned())],
        };
        report.write(&page);

        let (before, after) = (old.split_once(BEGIN).unwrap().0, old.split_once(END).unwrap().1);
        let figures = "| ratio |\n\n![Bars](bars.svg)\n\n2 cores\n";
        assert_eq!(read("results.md"), format!("{before}{BEGIN}{figures}{END}{after}"));
        assert_eq!(read("bars.svg"), "<svg/>");
        let committed = include_str!("../tables.md");
        let head: String = committed.split_inclusive('\n').take(4).collect();
        let tables = "2 cores\n\n## First\n\n| 1 |\n\n## Second\n\n| 2 |\n";
        assert_eq!(read(TABLES), format!("{head}{tables}"));
    }
}
