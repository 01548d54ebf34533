//! The tables of commands: plain columns, and one line for each row.

use comfy_table::{ColumnConstraint, Row, Table, Width, presets};

const GAP: u16 = 2;

/// The lines of these rows. The first columns have at least these `widths`, so that the pages of a list fit together.
pub(super) fn columns(rows: impl IntoIterator<Item = impl Into<Row>>, widths: &[u16]) -> String {
    let mut table = Table::new();
    table.load_style(presets::NOTHING).add_rows(rows);
    let least = |width: &u16| ColumnConstraint::LowerBoundary(Width::Fixed(width + GAP));
    table.set_constraints(widths.iter().map(least));
    for column in table.column_iter_mut() {
        column.set_padding((0, GAP));
    }
    table.trim_fmt()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn wide_characters_and_pages_keep_their_columns() {
        assert_eq!(columns([["注文", "a"], ["order", "b"]], &[]), "注文   a\norder  b");
        assert_eq!(columns([["k", "a"]], &[4]), "k     a");
        assert_eq!(columns(None::<[&str; 2]>, &[4]), "");
    }
}
