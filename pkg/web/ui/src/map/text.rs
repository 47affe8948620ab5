//! Measures names, because a shape in SVG does not grow with its text.

use crate::elements::shown;

/// The width from which a name is shortened, in units of the font size: about 100 letters, more than
/// the host name of a cloud database has.
pub(super) const MAX_NAME_WIDTH: f64 = 60.0;
/// Pixels for each unit of a name's width, in the widest common font: DejaVu Sans Bold at 13.5 px.
const NAME_PIXELS: f64 = 16.0;
/// The width from which a name has two lines, in units of the font size.
const LINE_WIDTH: f64 = 11.5;

/// Returns the width that a name needs in a node, in pixels.
pub(super) fn name_width(name: &str) -> i32 {
    let (first, second) = lines(name);
    (width(&first).max(width(&second)) * NAME_PIXELS) as i32
}

/// Breaks a long name at the separator nearest to its middle. The second line of others is empty.
pub(super) fn lines(name: &str) -> (String, String) {
    let name = shortened(name, MAX_NAME_WIDTH);
    let separators = name.match_indices(['-', '_', '.', '/', '@', ':', ' ', '…']);
    let (first, second) = separators
        .map(|(at, separator)| name.split_at(at + separator.len()))
        .min_by_key(|(first, second)| first.len().max(second.len()))
        .filter(|_| width(&name) > LINE_WIDTH)
        .unwrap_or((&name, ""));
    (first.to_owned(), second.to_owned())
}

fn width(text: &str) -> f64 {
    text.chars().map(char_width).sum()
}

/// Replaces the middle of a name by `…` if it is wider than `width`, in units of the font size. The
/// end stays, because many names have the same beginning.
pub(super) fn shortened(name: &str, width: f64) -> String {
    let name = shown(name);
    // Stops early, because names can have thousands of characters.
    let total: f64 = name.chars().take(200).map(char_width).sum();
    if total <= width {
        return name.to_owned();
    }
    let half = (width - 1.0) / 2.0;
    let head: String = fitting(name.chars(), half).collect();
    let mut tail: Vec<char> = fitting(name.chars().rev(), half).collect();
    // Combining marks belong to a letter that was removed.
    while tail.pop_if(|last| is_mark(*last)).is_some() {}
    tail.reverse();
    format!("{head}…{}", String::from_iter(tail))
}

fn fitting(chars: impl Iterator<Item = char>, width: f64) -> impl Iterator<Item = char> {
    let mut used = 0.0;
    chars.take_while(move |char| {
        used += char_width(*char);
        used <= width
    })
}

/// Estimates the width of a character in semi-bold sans serif, in units of the font size.
fn char_width(char: char) -> f64 {
    match char {
        _ if is_mark(char) => 0.0,
        'i' | 'j' | 'l' | 'I' | '.' | ',' | ':' | ';' | '\'' | '|' | '!' | ' ' => 0.3,
        'f' | 'r' | 't' | '-' | '/' | '(' | ')' | '[' | ']' => 0.4,
        'm' | 'w' | 'M' | 'W' | '@' | '%' => 0.93,
        'A'..='Z' | '_' => 0.7,
        // Most characters from here on are Chinese, Japanese, Korean or emoji.
        '\u{1100}'.. => 1.05,
        _ => 0.6,
    }
}

fn is_mark(char: char) -> bool {
    matches!(char, '\u{300}'..='\u{36f}' | '\u{200b}'..='\u{200f}' | '\u{fe00}'..='\u{fe0f}')
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn long_names_keep_both_ends_and_short_ones_stay() {
        assert_eq!(shortened("checkout", 10.0), "checkout");
        assert_eq!(
            shortened("production-shop-checkout-worker", 10.0),
            "producti…t-worker"
        );
        assert_eq!(shortened(&"漢".repeat(2000), 10.0), "漢漢漢漢…漢漢漢漢");
        assert_eq!(shortened(" ", 10.0), "(no name)");
    }
}
