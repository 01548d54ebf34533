//! Tables of the results.

use std::fmt;

/// From this number of rounds on, a cell shows their quartiles. The extremes would only show the machine's stalls.
pub(crate) const MANY_TURNS: usize = 20;

/// The results of one client in one round, in the order of the columns.
pub(crate) type Figures = Vec<(&'static str, f64)>;

/// The results of one client under one load, in all rounds.
#[derive(Clone, Debug)]
pub(crate) struct Row {
    pub(crate) load: String,
    pub(crate) locker: &'static str,
    rounds: Vec<Figures>,
    /// The locks per second in the course of each round, if they are drawn.
    pub(crate) timelines: Vec<Vec<f64>>,
}

impl Row {
    pub(crate) fn of(load: &str, locker: &'static str) -> Self {
        Self { load: load.to_owned(), locker, rounds: Vec::new(), timelines: Vec::new() }
    }

    pub(crate) fn add(&mut self, figures: Figures) {
        self.rounds.push(figures);
    }

    /// Adds a column with this `name`: the value of another `column`, divided by each round's divisor.
    pub(crate) fn add_ratios(&mut self, name: &'static str, column: &str, divisors: &[f64]) {
        let ratios = self.values(column).into_iter().zip(divisors).map(|(own, other)| own / other);
        self.rounds.iter_mut().zip(ratios).for_each(|(round, ratio)| round.push((name, ratio)));
    }

    fn columns(&self) -> Vec<&'static str> {
        let first = self.rounds.first();
        first.map_or_else(Vec::new, |of| of.iter().map(|(name, _)| *name).collect())
    }

    /// The timeline of the round with the median of the first column, and that value.
    pub(crate) fn median_timeline(&self) -> Option<(&[f64], f64)> {
        let values = self.rounds.iter().map(|round| round[0].1);
        let mut rounds: Vec<_> = self.timelines.iter().map(Vec::as_slice).zip(values).collect();
        rounds.sort_by(|one, other| one.1.total_cmp(&other.1));
        rounds.get(rounds.len() / 2).copied()
    }

    /// The value of a column in each round.
    pub(crate) fn values(&self, column: &str) -> Vec<f64> {
        let of_round = |round: &Figures| {
            let found = round.iter().find(|(name, _)| *name == column);
            found.map(|(_, value)| *value)
        };
        self.rounds.iter().filter_map(of_round).collect()
    }

    /// The lowest, median and highest value of a column. For many rounds, the quartiles replace the extremes.
    pub(crate) fn of_column(&self, column: &str) -> Option<(f64, f64, f64)> {
        let mut values = self.values(column);
        values.sort_by(f64::total_cmp);
        let middle = *values.get(values.len() / 2)?;
        let outside = if values.len() >= MANY_TURNS { values.len() / 4 } else { 0 };
        Some((values[outside], middle, values[values.len() - 1 - outside]))
    }
}

/// One part of a report.
#[derive(Clone, Debug)]
pub(crate) struct Table {
    pub(crate) title: &'static str,
    /// The description above the table.
    pub(crate) about: &'static str,
    pub(crate) rows: Vec<Row>,
}

impl Table {
    fn cells(&self) -> Vec<Vec<String>> {
        let columns = self.rows.first().map_or_default(Row::columns);
        let mut lines = vec![vec![String::new(), String::new()]];
        lines[0].extend(columns.iter().map(ToString::to_string));
        for row in &self.rows {
            let mut line = vec![row.load.clone(), row.locker.to_owned()];
            line.extend(columns.iter().map(|column| cell(row.of_column(column))));
            lines.push(line);
        }
        lines
    }
}

/// As Markdown, without the title.
impl fmt::Display for Table {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let lines = self.cells();
        let width = |column: usize| lines.iter().map(|line| line[column].chars().count()).max();
        for (number, line) in lines.iter().enumerate() {
            for (column, cell) in line.iter().enumerate() {
                write!(f, "| {cell:<width$} ", width = width(column).unwrap_or(0))?;
            }
            writeln!(f, "|")?;
            if number == 0 {
                writeln!(f, "|{}", "---|".repeat(line.len()))?;
            }
        }
        Ok(())
    }
}

fn cell(figure: Option<(f64, f64, f64)>) -> String {
    let Some((low, median, high)) = figure.filter(|(_, median, _)| !median.is_nan()) else {
        return String::new();
    };
    if (low - high).abs() < f64::EPSILON {
        return number(median);
    }
    format!("{} ({}–{})", number(median), number(low), number(high))
}

/// Formats a whole number with separators.
pub(crate) fn whole(number: impl fmt::Display) -> String {
    let digits = number.to_string();
    let groups: Vec<_> = digits.as_bytes().rchunks(3).rev().collect();
    String::from_utf8_lossy(&groups.join(&b',')).into_owned()
}

/// Formats a number with about three significant digits, or as a whole number with separators.
pub(crate) fn number(value: f64) -> String {
    if value >= 100.0 {
        whole(format!("{value:.0}"))
    } else if value >= 10.0 {
        format!("{value:.1}")
    } else if value > 0.0 && value < 0.1 {
        format!("{value:.3}")
    } else {
        format!("{value:.2}")
    }
}

/// A number with its unit, such as `8 tasks`.
pub(crate) fn count(number: usize, of: &str) -> String {
    let plural = if number == 1 { "" } else { "s" };
    format!("{} {of}{plural}", whole(number))
}
