use std::time::Duration;

use proptest::prelude::*;
use scheduler::{JobClass, Scheduler};

use super::*;

#[test]
fn pattern_matches_a_whole_string_as_in_re2() {
    for (pattern, text, is_match) in [
        ("GET", "GET /", false),
        ("GET.*", "GET /", true),
        ("a|b", "ab", false),
        (".*timeout.*", "error\ntimeout after 5 s", true),
        ("(?i)get /.*", "GET /users", true),
        ("GET /users/{id}", "GET /users/{id}", true),
        ("a{,2}", "a{,2}", true),
        ("a{2}b{1,}c{0,1}", "aabbb", true),
        (r"\d+", "٣", false),
        (r"\w\s\D", "a b", true),
        (r"[\d\s]+", "1 2", true),
        (r"[^\d]", "1", false),
        ("[[]", "[", true),
        ("[]a]+", "]a", true),
        ("[^]a]", "b", true),
        ("[a&&b]+", "a&b", true),
        ("[[:alpha:]-]+", "a-b", true),
        (r"\[a&&b]", "[a&&b]", true),
        (r"\Qa.b(\E.", "a.b(c", true),
        (r"\Qa.b", "a.b", true),
        (r"a\/b\.c", "a/b.c", true),
        ("ünï.", "ünï✓", true),
        ("", "", true),
        ("a|ab", "ab", true),
        (r"\p{Greek}\x{2a}", "λ*", true),
        (r"ü\bx", "üx", true),
    ] {
        let regex =
            QueryPattern::compile(pattern).unwrap_or_else(|error| panic!("{pattern}: {error}"));
        assert_eq!(regex.is_match(text), is_match, "{pattern} on {text}");
    }
}

#[test]
fn escapes_mean_the_same_as_in_re2() {
    let matches = |pattern: &str, text: &str| {
        QueryPattern::compile(pattern)
            .expect(pattern)
            .is_match(text)
    };
    for char in ('!'..='~').filter(char::is_ascii_punctuation) {
        for pattern in [format!(r"\{char}"), format!(r"[\{char}]")] {
            assert!(matches(&pattern, &char.to_string()), "{pattern}");
        }
    }
    for (name, pattern, matching, other) in [
        ("angle brackets", r"\<init\>", "<init>", "init"),
        ("ends of a range", r"[\<-\>]", "=", "-"),
        ("escaped backslash", r"\\<", r"\<", "<"),
        ("no named boundary", r"a\b{end}", "a{end}", "a"),
        ("three octal digits", r"\1011", "A1", "A"),
        ("octal code of a dot", r"\568", ".8", "a8"),
        ("octal zero", r"[\0]", "\0", "0"),
        ("negated class", r"\p{^Greek}", "a", "λ"),
        ("double negation", r"[\P{^Greek}]", "λ", "a"),
    ] {
        assert!(matches(pattern, matching), "{name}");
        assert!(!matches(pattern, other), "{name}");
    }
    assert!(QueryPattern::compile(r"(a)\1").is_err());
}

#[test]
fn mistake_in_a_pattern_is_described_in_one_line() {
    for (pattern, expected) in [
        ("(", "this is not a regular expression: unclosed group"),
        ("a)(b", "this is not a regular expression: unopened group"),
        (
            "a\\",
            "this is not a regular expression: incomplete escape sequence, reached end of pattern prematurely",
        ),
        (
            "(?:(?:a{100}){100}){100}",
            "this exceeds the size limit of regular expressions, 200000 characters and ranges in total: use fewer repetitions, and [a-z] instead of Unicode classes",
        ),
    ] {
        let error = QueryPattern::compile(pattern).expect_err(pattern);
        assert_eq!(format!("this {error}"), expected, "{pattern}");
    }
}

#[test]
fn long_lists_and_deep_nesting_are_accepted() {
    let names: Vec<_> = (0..1_000)
        .map(|number| format!("{number}-checkout-service-in-the-eastern-region"))
        .collect();
    assert!(
        QueryPattern::compile(&names.join("|"))
            .unwrap()
            .is_match(&names[999])
    );
    for (open, close) in [("(", ")"), ("[", "]")] {
        assert!(
            FilterPattern::shared(&format!("{}a{}", open.repeat(249), close.repeat(249)))
                .is_match(b"a")
        );
    }
}

#[test]
fn stopped_job_ends_a_search_and_does_not_spoil_a_pattern() {
    let (query, filter) = (
        QueryPattern::compile("a+").unwrap(),
        FilterPattern::shared("stopped"),
    );
    let work = || {
        scheduler::restart_deadline(Duration::ZERO);
        assert_eq!(query.search(b"aaa"), None);
        assert!(filter.compile().is_err() && !filter.is_compiled());
        assert!(filter.is_match(b"stopped"));
    };
    Scheduler::default()
        .run_here("a", JobClass::REQUEST, work)
        .unwrap();
    assert!(query.is_match("aaa"));
}

#[test]
fn filter_is_compiled_once_while_it_is_in_use() {
    let (mut first, mut second) = (Budget::default(), Budget::default());
    let pattern = FilterPattern::shared("once");
    pattern.compile_within(&mut first).unwrap();
    assert!(FilterPattern::shared("once").has_table());
    pattern.compile_within(&mut second).unwrap();
    assert_eq!(first.steps, second.steps);
    drop(pattern);
    assert!(!FilterPattern::shared("once").is_compiled());
}

fn any_pattern() -> impl Strategy<Value = String> {
    let leaves = r"a k K ß . ^ $ \b (?-u:\B) (?-u:\xff) (?i) (?-i) (?m) (?s) (?mR) \S [^k] [a-z&&[^K]] [a-k--A] [k~~[Ka]] [[:^upper:]] \P{Lt} \p{Zl} [^\Sa] [ẞ-ẟ]";
    let leaf = prop::sample::select(leaves.split(' ').map(str::to_owned).collect::<Vec<_>>());
    leaf.prop_recursive(3, 8, 2, |inner| {
        let forms =
            prop::sample::select(&["<>", "<|>", "(<)*>", "(<){1,2}?>", "(?i:<)>", "^(<)+>$"][..]);
        (forms, inner.clone(), inner)
            .prop_map(|(form, left, right)| form.replace('<', &left).replace('>', &right))
    })
}

proptest! {
    #[test]
    fn forall_patterns_a_filter_matches_as_the_regex_crate(
        pattern in any_pattern(),
        texts in prop::collection::vec("[aAkK\u{212a}ßẞǅǆ\u{2028} \r\n]{0,3}", 40),
    ) {
        let (filter, regex) = (FilterPattern::shared(&pattern), regex::bytes::Regex::new(&pattern).unwrap());
        for text in texts.iter().map(String::as_bytes).chain([&b"a\xff"[..]]) {
            prop_assert_eq!(filter.is_match(text), regex.is_match(text), "{:?}", text);
        }
    }
}
