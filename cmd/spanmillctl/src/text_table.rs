//! Formats tables, sizes and times for the terminal.

use std::fmt::Write as _;
use std::time::{Duration, UNIX_EPOCH};

use api::tenants::MissingNode;

/// A table with a row for each item, built column by column. Control characters are escaped.
pub(crate) struct Table<T> {
    items: Vec<T>,
    /// The line of the heads, then that of each item.
    lines: Vec<String>,
}

impl<T: Copy> Table<T> {
    /// Creates a table without columns.
    pub(crate) fn of(items: impl IntoIterator<Item = T>) -> Self {
        let items: Vec<_> = items.into_iter().collect();
        let lines = vec![String::new(); items.len() + 1];
        Self { items, lines }
    }

    /// Adds a column that is aligned to the left.
    pub(crate) fn left<C: ToString>(self, head: &str, cell: impl Fn(T) -> C) -> Self {
        self.column(head, cell, |text, width| format!("{text:<width$}  "))
    }

    /// Adds a column that is aligned to the right, for numbers.
    pub(crate) fn right<C: ToString>(self, head: &str, cell: impl Fn(T) -> C) -> Self {
        self.column(head, cell, |text, width| format!("{text:>width$}  "))
    }

    fn column<C: ToString>(
        mut self,
        head: &str,
        cell: impl Fn(T) -> C,
        align: fn(&str, usize) -> String,
    ) -> Self {
        let mut cells = vec![head.to_owned()];
        cells.extend(
            self.items
                .iter()
                .map(|it| printable(&cell(*it).to_string())),
        );
        let widths = cells.iter().map(|cell| cell.chars().count());
        let width = widths.fold(0, usize::max);
        for (line, cell) in self.lines.iter_mut().zip(&cells) {
            line.push_str(&align(cell, width));
        }
        self
    }

    /// Formats the table.
    pub(crate) fn text(&self) -> String {
        let lines = self.lines.iter();
        lines
            .map(|line| line.trim_end().to_owned() + "\n")
            .collect()
    }

    /// Appends an empty line and the table, unless it has no rows.
    pub(crate) fn append_to(&self, text: &mut String) {
        if !self.items.is_empty() {
            text.push('\n');
            text.push_str(&self.text());
        }
    }
}

/// Adds a line for each node whose data is missing in the response.
pub(crate) fn missing(text: &mut String, nodes: &[MissingNode]) {
    for MissingNode { node, why } in nodes {
        let _ = writeln!(text, "no data from {node}: {why}");
    }
}

/// Escapes control characters and invisible ones. Label values come from clients, and could otherwise move the
/// terminal's cursor, clear the screen or reverse a line.
pub(crate) fn printable(text: &str) -> String {
    let mut printable = String::with_capacity(text.len());
    for character in text.chars() {
        if is_unprintable(character) {
            printable.extend(character.escape_default());
        } else {
            printable.push(character);
        }
    }
    printable
}

/// Escapes the same characters in the whole output of a command, except line breaks and tabs. It uses the escapes of
/// JSON, so that such output keeps its meaning.
pub(crate) fn printable_output(text: &str) -> String {
    let mut printable = String::with_capacity(text.len());
    for character in text.replace("\r\n", "\n").chars() {
        if is_unprintable(character) && !matches!(character, '\n' | '\t') {
            for unit in character.encode_utf16(&mut [0; 2]) {
                let _ = write!(printable, "\\u{unit:04x}");
            }
        } else {
            printable.push(character);
        }
    }
    printable
}

/// Returns whether a character controls the terminal, changes the text direction, breaks a line or has no width.
/// The joiners U+200C and U+200D are printable, because Persian and emoji need them.
fn is_unprintable(character: char) -> bool {
    character.is_control()
        || matches!(
            character,
            '\u{ad}' | '\u{61c}' | '\u{180e}' | '\u{200b}' | '\u{200e}' | '\u{200f}' | '\u{2028}'..='\u{202e}'
                | '\u{2060}'..='\u{206f}' | '\u{feff}' | '\u{fff9}'..='\u{fffb}' | '\u{e0000}'..='\u{e007f}'
        )
}

/// Prints a line at once, on standard error.
pub(crate) fn progress(line: &str) {
    let line = printable(line) + "\n";
    let _ = std::io::Write::write_all(&mut std::io::stderr(), line.as_bytes());
}

/// Returns a dash in place of an empty text.
pub(crate) fn or_dash(text: &str) -> String {
    if text.is_empty() { "-" } else { text }.to_owned()
}

/// Formats a normal number with this many significant digits, or all digits before the point.
pub(crate) fn significant(value: f64, digits: u8) -> String {
    let decimals = (f64::from(digits) - 1.0 - value.abs().log10().floor()).max(0.0) as usize;
    let text = format!("{value:.decimals$}");
    match text.contains('.') {
        true => text.trim_end_matches('0').trim_end_matches('.').to_owned(),
        false => text,
    }
}

/// Formats a number of bytes, such as `1.5 MiB`.
pub(crate) fn size(bytes: u64) -> String {
    let mut scaled = bytes as f64;
    for unit in ["B", "KiB", "MiB"] {
        if scaled < 1024.0 {
            let decimals = usize::from(unit != "B");
            return format!("{scaled:.decimals$} {unit}");
        }
        scaled /= 1024.0;
    }
    format!("{scaled:.1} GiB")
}

/// Formats a duration, such as `1.50 s` or `12.5 ms`.
pub(crate) fn duration(seconds: f64) -> String {
    if seconds >= 1.0 {
        format!("{seconds:.2} s")
    } else if seconds >= 0.1 {
        format!("{:.0} ms", seconds * 1e3)
    } else {
        format!("{:.1} ms", seconds * 1e3)
    }
}

/// Formats a time in milliseconds since the Unix epoch, or a dash for `None`.
pub(crate) fn time(time_ms: Option<i64>) -> String {
    let since = time_ms.and_then(|ms| u64::try_from(ms).ok());
    // `humantime` fails for times after the year 9999.
    let time = since
        .filter(|ms| *ms < 253_402_300_800_000)
        .and_then(|ms| UNIX_EPOCH.checked_add(Duration::from_millis(ms)));
    time.map_or_else(
        || "-".to_owned(),
        |time| humantime::format_rfc3339_seconds(time).to_string(),
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn invisible_characters_are_escaped_and_json_keeps_its_meaning() {
        let name = "ü\u{202e}\u{2066}\u{9b}\u{e0041}";
        assert_eq!(printable(name), r"ü\u{202e}\u{2066}\u{9b}\u{e0041}");
        let json = printable_output(&format!("\t\"{name}\"\n"));
        assert_eq!(json, "\t\"ü\\u202e\\u2066\\u009b\\udb40\\udc41\"\n");
        assert_eq!(serde_json::from_str::<String>(&json).unwrap(), name);
    }

    #[test]
    fn columns_are_aligned_and_values_cannot_move_the_cursor() {
        let rows = [("a\u{1b}[2Jb", 7), ("ü", 1000)];
        let want = "\
            VALUE        SERIES\n\
            a\\u{1b}[2Jb       7\n\
            ü              1000\n";
        let table = Table::of(rows)
            .left("VALUE", |row| row.0)
            .right("SERIES", |row| row.1);
        assert_eq!(table.text(), want);
    }
}
