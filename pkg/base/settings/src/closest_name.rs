//! Finds the name that was probably meant, for "did you mean" messages.

/// Returns the candidate closest to `name` by edit distance, if it is close enough to be a typo.
///
/// Ignores case, hyphens and underscores, so `collectionInterval` finds `collection_interval`.
pub fn closest_name<'a>(name: &str, candidates: &[&'a str]) -> Option<&'a str> {
    let folded = fold(name);
    candidates
        .iter()
        .map(|candidate| {
            let distance = strsim::damerau_levenshtein(&folded, &fold(candidate));
            (distance, *candidate)
        })
        .min_by_key(|(distance, _)| *distance)
        .filter(|(distance, candidate)| *distance <= (candidate.len().min(name.len()) / 3).max(1))
        .map(|(_, candidate)| candidate)
}

fn fold(name: &str) -> String {
    name.chars()
        .filter(|c| !matches!(c, '_' | '-'))
        .flat_map(char::to_lowercase)
        .take(100)
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn finds_the_name_for_a_typo_only() {
        let names = ["collection_interval", "stale_duration", "path"];
        for (written, meant) in [
            ("collectionInterval", Some("collection_interval")),
            ("colection_interval", Some("collection_interval")),
            ("stale_durations", Some("stale_duration")),
            ("paht", Some("path")),
            ("retention", None),
            ("x", None),
        ] {
            assert_eq!(closest_name(written, &names), meant, "{written}");
        }
    }
}
