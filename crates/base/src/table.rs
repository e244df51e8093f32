//! Formats tables as Consul does: left-aligned columns, two spaces apart, no borders.

/// Number of spaces between columns.
const GAP: usize = 2;

/// Lays out rows of equal length, each ending with a newline. The last column is not padded. Invisible and
/// control characters, which names may contain, are escaped like `\u{a0}`.
pub fn lay_out<Row: AsRef<[String]>>(rows: &[Row]) -> String {
    lay_out_apart(rows, GAP)
}

/// Like [`lay_out`], with `gap` spaces between columns.
pub fn lay_out_apart<Row: AsRef<[String]>>(rows: &[Row], gap: usize) -> String {
    aligned(rows.iter().map(AsRef::as_ref).collect(), gap)
}

/// Escapes a message, and indents all lines but the first, so that a line from a unit's log cannot pass for ours.
pub fn indented(message: &str) -> String {
    message.lines().map(visible).collect::<Vec<_>>().join("\n    ")
}

/// The non-generic part of [`lay_out_apart`], so that it is compiled once.
fn aligned(rows: Vec<&[String]>, gap: usize) -> String {
    let rows: Vec<Vec<String>> =
        rows.iter().map(|row| row.iter().map(|cell| visible(cell)).collect()).collect();
    let columns = rows.iter().map(Vec::len).max().unwrap_or(0);
    let width = |column: usize| {
        rows.iter().filter_map(|row| row.get(column)).map(|cell| cell.chars().count()).max().unwrap_or(0)
    };
    let widths: Vec<usize> = (0..columns).map(width).collect();
    let mut text = String::new();
    for cells in &rows {
        let mut line = String::new();
        for (column, cell) in cells.iter().enumerate() {
            line.push_str(cell);
            if column + 1 < cells.len() {
                let blanks = widths[column] - cell.chars().count() + gap;
                line.extend(std::iter::repeat_n(' ', blanks));
            }
        }
        text.push_str(&line);
        text.push('\n');
    }
    text
}

/// Escapes control and invisible characters, which could hide content or break a line.
pub fn visible(cell: &str) -> String {
    let is_hidden = |letter: char| {
        letter.is_control()
            || (letter.is_whitespace() && letter != ' ')
            || matches!(letter, '\u{200b}'..='\u{200f}' | '\u{202a}'..='\u{202e}' | '\u{2060}'..='\u{206f}' | '\u{feff}')
    };
    let mut text = String::with_capacity(cell.len());
    for letter in cell.chars() {
        if is_hidden(letter) { text.extend(letter.escape_default()) } else { text.push(letter) }
    }
    text
}

#[cfg(test)]
mod tests {
    use super::lay_out;

    #[test]
    fn columns_are_two_spaces_apart() {
        let rows = [["Node".to_owned(), "DC".to_owned()], ["a-long-name".to_owned(), "dc1".to_owned()]];
        assert_eq!(lay_out(&rows), "Node         DC\na-long-name  dc1\n");
    }
    #[test]
    fn escapes_newlines_and_invisible_characters() {
        let rows = [["a\nb\u{a0}c".to_owned(), "größe 1".to_owned()]];
        assert_eq!(lay_out(&rows), "a\\nb\\u{a0}c  größe 1\n");
    }
}
