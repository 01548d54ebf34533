//! The tables of commands: plain columns, and one line for each row.

use comfy_table::{ColumnConstraint, Row, Table, Width, presets};

const GAP: u16 = 2;

/// The lines of these rows. A cell that is wider than `widest` shifts only its own row.
pub(crate) fn columns(rows: Vec<impl Into<Row> + Clone>, widest: u16) -> String {
    let widths = Table::new().add_rows(rows.iter().cloned()).column_max_content_widths();
    let widths: Vec<_> = widths.into_iter().map(|width| width.min(widest)).collect();
    rows.into_iter().map(|row| line(row, &widths)).collect::<Vec<_>>().join("\n")
}

/// One row, whose first columns have at least these `widths`.
pub(crate) fn line(row: impl Into<Row>, widths: &[u16]) -> String {
    let mut table = Table::new();
    table.load_style(presets::NOTHING).add_row(row);
    let least = |width: &u16| Width::Fixed(width.saturating_add(GAP));
    table.set_constraints(widths.iter().map(least).map(ColumnConstraint::LowerBoundary));
    for column in table.column_iter_mut() {
        column.set_padding((0, GAP));
    }
    table.trim_fmt()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn wide_characters_keep_their_columns() {
        assert_eq!(columns(vec![["注文", "a"], ["order", "b"]], 9), "注文   a\norder  b");
    }

    #[test]
    fn a_long_cell_shifts_only_its_row() {
        assert_eq!(columns(vec![["k", "a"], ["too long", "b"]], 4), "k     a\ntoo long  b");
    }
}
