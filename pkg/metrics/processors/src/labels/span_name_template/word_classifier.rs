//! Classifies a word of a span name as a name or an identifier.
//!
//! A word is a run of letters and digits. Words without digits are nearly always names. For words
//! with digits, the result depends on how often letters and digits alternate, and on whether the
//! letters look like English.

use super::known_words::{COUNTED_THINGS, JOINED, KNOWN, REGIONS, SEPARATED, contains_word};
use super::letter_pairs::{chunks, is_usual, unusual_pairs};

/// The decision whether a word of a span name stays.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Verdict {
    /// Keep it: it is a name.
    Keep,
    /// Keep it: it is a version such as `v2`, and so are numbers after a dot.
    Version,
    /// Replace it: it is an identifier.
    Replace,
    /// Replace the part from `start` to `end`, and keep the words before and after it.
    ReplacePart {
        /// The first byte of the identifier.
        start: usize,
        /// The byte after its last one.
        end: usize,
    },
}

/// The context before a word.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Context {
    /// The byte between this word and the previous one, if there is exactly one.
    pub(super) separator: Option<u8>,
    /// Whether the previous word was replaced.
    pub(super) replaced: bool,
}

/// The longest name with digits, in bytes. Longer words are identifiers.
const LONGEST_WITH_DIGITS: usize = 64;
/// The longest run of letters in a name. The longest words of English have about 25.
const LONGEST_RUN: usize = 32;

/// Classifies a word that is not a number.
pub(super) fn classify(word: &str, before: Context) -> Verdict {
    if !word.is_ascii() {
        return Verdict::Keep;
    }
    if !word.bytes().any(|byte| byte.is_ascii_digit()) {
        return classify_letters(word, before);
    }
    if is_version(word) {
        return Verdict::Version;
    }
    if contains_word(&KNOWN, word) {
        return Verdict::Keep;
    }
    if word.len() > LONGEST_WITH_DIGITS
        || is_hex(word)
        || is_time(word)
        || continues_identifier(word, before)
        || is_key(word)
        || is_pod_suffix(word, before)
        || Parts::of(word).are_random(word.len())
    {
        return Verdict::Replace;
    }
    varying_part(word)
}

/// Returns whether a number belongs to the word before it, as in `UTF-8`.
pub(super) fn number_belongs_to(number: &str, word: &str, separator: u8) -> bool {
    let is_short = number.len() <= 4;
    match separator {
        b'-' if contains_word(&REGIONS, word) => number.len() == 1,
        b'-' | b'_' | b' ' => is_short && contains_word(&SEPARATED, word),
        b'/' => number.len() == 1 && word.eq_ignore_ascii_case("http"),
        _ => false,
    }
}

/// Classifies a word without digits. It is an identifier only if few of its letter pairs occur in
/// English.
fn classify_letters(word: &str, before: Context) -> Verdict {
    let follows_replaced = before.replaced && before.separator == Some(b'-');
    let is_hash = word.len() >= 16 && is_hex(word);
    let is_pod = follows_replaced && word.len() == 5 && is_kubernetes_alphabet(word);
    if is_hash || is_pod {
        return Verdict::Replace;
    }
    let parts = Parts::of(word);
    let is_mixed = word.len() >= 8 && parts.chunks >= 4 && parts.usual * 10 < parts.letters * 3;
    let pairs = word.len().saturating_sub(1);
    let is_odd = parts.chunks == 1 && word.len() >= 10 && unusual_pairs(word) * 2 > pairs;
    if is_mixed || is_odd || parts.longest > LONGEST_RUN {
        Verdict::Replace
    } else {
        Verdict::Keep
    }
}

/// Recognizes versions such as `v1`, `v2alpha1` and `v1p1beta1`.
fn is_version(word: &str) -> bool {
    let Some(mut rest) = word.strip_prefix(['v', 'V']) else {
        return false;
    };
    let mut most_digits = 3;
    let mut stage = "v";
    while !rest.is_empty() {
        let after = rest.trim_start_matches(|first: char| first.is_ascii_digit());
        let digits = rest.len() - after.len();
        if digits > most_digits || (digits == 0 && stage != "alpha" && stage != "beta") {
            return false;
        }
        if after.is_empty() {
            return true;
        }
        let next = ["alpha", "beta", "rc", "p"]
            .into_iter()
            .find_map(|stage| after.strip_prefix(stage).map(|rest| (stage, rest)));
        let Some((name, after)) = next else {
            return false;
        };
        (stage, rest, most_digits) = (name, after, 2);
    }
    stage == "alpha" || stage == "beta"
}

/// Recognizes object ids and hashes: hexadecimal digits of one case that are not a word.
fn is_hex(word: &str) -> bool {
    if let Some(digits) = word.strip_prefix("0x").or_else(|| word.strip_prefix("0X")) {
        return digits.bytes().all(|byte| byte.is_ascii_hexdigit());
    }
    let digits = word.bytes().filter(u8::is_ascii_digit).count();
    // `ACC00012345` is a number with a prefix, of which only the number is replaced.
    let number = word.trim_start_matches(|first: char| !first.is_ascii_digit());
    let is_number = number.len() == digits && word.len() - digits <= 3;
    let is_lower = |byte: u8| matches!(byte, b'0'..=b'9' | b'a'..=b'f');
    let is_upper = |byte: u8| matches!(byte, b'0'..=b'9' | b'A'..=b'F');
    word.len() >= 6
        && (!is_number || digits == word.len())
        && (digits >= 2 || word.len() >= 12)
        && (word.bytes().all(is_lower) || word.bytes().all(is_upper))
}

/// Recognizes the part of an ISO 8601 timestamp around the `T`: `15T10`, `20240115T1030Z`.
fn is_time(word: &str) -> bool {
    let is_number = |text: &str, most| {
        (2..=most).contains(&text.len()) && text.bytes().all(|byte| byte.is_ascii_digit())
    };
    word.trim_end_matches('Z')
        .split_once('T')
        .is_some_and(|(day, time)| is_number(day, 8) && is_number(time, 9))
}

/// Recognizes a long key of capitals and digits. Names of this kind would contain `_`.
fn is_key(word: &str) -> bool {
    word.len() >= 16
        && word.bytes().filter(u8::is_ascii_uppercase).count() > 3
        && !word.bytes().any(|byte| byte.is_ascii_lowercase())
}

/// Recognizes the rest of an identifier or timestamp whose start was replaced: `-4f2a`, `.123Z`.
fn continues_identifier(word: &str, before: Context) -> bool {
    let has_separator = matches!(before.separator, Some(b'-' | b':' | b'.'));
    let is_hex = word.bytes().all(|byte| byte.is_ascii_hexdigit());
    let time = word.trim_end_matches('Z');
    let is_time = time.bytes().all(|byte| byte.is_ascii_digit());
    before.replaced && has_separator && (is_hex || is_time)
}

/// Returns whether a word has only characters that Kubernetes uses in random suffixes. They have
/// no vowels, so that they form no words. See
/// <https://pkg.go.dev/k8s.io/apimachinery/pkg/util/rand>.
fn is_kubernetes_alphabet(word: &str) -> bool {
    word.bytes()
        .all(|byte| b"bcdfghjklmnpqrstvwxz2456789".contains(&byte))
}

/// Recognizes the hash and the suffix in the name of a pod: `7d4b9c8f6d`, `x2k9p`.
fn is_pod_suffix(word: &str, before: Context) -> bool {
    before.separator == Some(b'-')
        && (word.len() == 5 || (8..=10).contains(&word.len()))
        && is_kubernetes_alphabet(word)
}

/// Finds the number in a word that is an identifier, with the letters after it unless they are
/// a word.
fn varying_part(word: &str) -> Verdict {
    let mut varying = varying_numbers(word);
    let Some((start, mut end)) = varying.next() else {
        return Verdict::Keep;
    };
    if varying.next().is_some() {
        return Verdict::Replace;
    }
    let unit = chunks(word).find(|(unit, _)| *unit == end);
    if let Some((_, unit)) = unit
        && !is_usual(unit)
    {
        end += unit.len();
    }
    Verdict::ReplacePart { start, end }
}

/// Returns the positions of numbers that are identifiers: long ones, and those after a word for
/// something that is counted, as in `shard7`.
fn varying_numbers(word: &str) -> impl Iterator<Item = (usize, usize)> {
    let mut name = "";
    chunks(word).filter_map(move |(start, chunk)| {
        if !chunk.starts_with(|first: char| first.is_ascii_digit()) {
            name = chunk;
            return None;
        }
        let is_kept = is_joined(name, chunk.len()) || is_in_known(word, start);
        let varies = chunk.len() >= 3 || contains_word(&COUNTED_THINGS, name);
        (varies && !is_kept).then_some((start, start + chunk.len()))
    })
}

/// Returns whether a number with so many digits belongs to the letters before it, as in `utf8`.
fn is_joined(letters: &str, digits: usize) -> bool {
    let most = if letters.len() == 1 { 3 } else { 4 };
    digits <= most && (contains_word(&JOINED, letters) || letters.eq_ignore_ascii_case("v"))
}

/// Returns whether a number is part of a word of [`KNOWN`], as in `log4j2`.
fn is_in_known(word: &str, number: usize) -> bool {
    let mut end = 0;
    for (start, _) in chunks(word) {
        end = known_at(word, start).map_or(end, |length| start + length);
        if start >= number {
            break;
        }
    }
    number < end
}

/// Returns the length of the word of [`KNOWN`] at the position `start`.
fn known_at(word: &str, start: usize) -> Option<usize> {
    let rest = word.get(start..)?;
    let ends_word = |known: &&&str| {
        let after = rest.as_bytes().get(known.len());
        let last_is_digit = known.ends_with(|last: char| last.is_ascii_digit());
        after.is_none_or(|after| {
            !after.is_ascii_lowercase() && !after.is_ascii_digit()
                || last_is_digit && !after.is_ascii_digit()
                || !last_is_digit && after.is_ascii_digit()
        })
    };
    KNOWN
        .iter()
        .filter(|known| {
            rest.get(..known.len())
                .is_some_and(|start| start.eq_ignore_ascii_case(known))
        })
        .find(ends_word)
        .map(|known| known.len())
}

/// Statistics of the chunks of a word, as [`chunks`] splits it.
#[derive(Clone, Copy, Debug, Default)]
struct Parts {
    chunks: usize,
    letter_chunks: usize,
    letters: usize,
    /// Letters in chunks that could be words.
    usual: usize,
    /// The length of the longest chunk of letters.
    longest: usize,
    numbers: usize,
    has_digits: bool,
}

impl Parts {
    fn of(word: &str) -> Self {
        let mut parts = Self::default();
        let mut known_until = 0;
        let mut name = "";
        for (start, chunk) in chunks(word) {
            if start < known_until {
                continue;
            }
            if chunk.starts_with(|first: char| first.is_ascii_digit()) {
                parts.has_digits = true;
                // `utf8` counts as one chunk.
                if !is_joined(name, chunk.len()) {
                    parts.chunks += 1;
                    parts.numbers += 1;
                }
                name = "";
                continue;
            }
            name = chunk;
            parts.chunks += 1;
            parts.letter_chunks += 1;
            parts.longest = parts.longest.max(chunk.len());
            let after = word.as_bytes().get(start + chunk.len());
            let is_numbered = after.is_some_and(u8::is_ascii_digit);
            let known = known_at(word, start).filter(|_| is_numbered);
            if let Some(length) = known {
                parts.has_digits = true;
                known_until = start + length;
            }
            // A known word counts with at least four letters, so that a short one has weight.
            if known.is_some() || is_numbered && is_joined(chunk, 1) {
                parts.letters += chunk.len().max(4);
                parts.usual += chunk.len().max(4);
            } else {
                parts.letters += chunk.len();
                parts.usual += if is_usual(chunk) { chunk.len() } else { 0 };
            }
        }
        parts
    }

    /// Returns whether a word of `length` bytes is a random token.
    fn are_random(self, length: usize) -> bool {
        let is_unusual = self.usual * 2 < self.letters;
        let is_short = self.letters * 2 < self.letter_chunks * 5;
        self.has_digits
            && (length >= 5 && self.chunks >= 4 && (is_unusual || is_short)
                || length >= 16 && self.letters > 3 && is_unusual
                || self.numbers >= 4)
    }
}
