//! The ids of problems.
//!
//! An id is `SUBJECT` or `SUBJECT#SYMPTOM`. A new symptom of a subject is reported, but none of its symptoms ends while
//! another lasts. Otherwise a certificate that expires would "resolve" the warning that it was not renewed.

use corediscover_base::duration;

const TIME_WORDS: [&str; 4] = ["second", "minute", "hour", "day"];

pub(super) fn with_symptom(subject: &str, symptom: &str) -> String {
    format!("{subject}#{symptom}")
}

pub(super) fn subject(id: &str) -> &str {
    id.split_once('#').map_or(id, |(subject, _)| subject)
}

/// The words of a message, without the punctuation around them.
pub(super) fn words(message: &str) -> impl Iterator<Item = &str> {
    message.split_whitespace().map(|word| word.trim_matches(|character| ",.:;()`".contains(character)))
}

/// A message without its counts, ages and times. Digits that are part of a name stay.
pub(super) fn stable(message: &str) -> String {
    let is_quantity = |word: &str| {
        let is_number_or_time =
            word.chars().all(|character| character.is_ascii_digit() || "%:-TZ".contains(character));
        // Some providers name a machine after its address, as in `192-0-2-1`.
        word.starts_with(|character: char| character.is_ascii_digit())
            && word.matches('-').count() <= 2
            && (is_number_or_time || duration::parse(word).is_ok())
    };
    let (mut kept, mut follows_quantity) = (Vec::new(), false);
    for word in words(message) {
        // A noun after a count changes between the singular and the plural.
        let word = if follows_quantity { word.strip_suffix('s').unwrap_or(word) } else { word };
        let is_unit = follows_quantity && TIME_WORDS.contains(&word);
        follows_quantity = is_quantity(word);
        if !follows_quantity && !is_unit && !matches!(word, "in" | "ago" | "now") {
            kept.push(word);
        }
    }
    kept.join("-").replace('#', "")
}

#[cfg(test)]
mod tests {
    use super::stable;

    #[test]
    fn counts_and_ages_do_not_change_an_id() {
        for [first, second] in [
            ["a.test expires in 2 days", "a.test expires in 1 hour"],
            ["a.test expires in 1 second", "a.test expires now"],
            ["the job has failed 1 time, 59 minutes ago", "the job has failed 12 times, 3 hours ago"],
            ["the backup is 1h30m old", "the backup is 26h old"],
            ["the run of 2027-01-04 03:00 failed", "the run of 2027-01-05 04:00 failed"],
        ] {
            assert_eq!(stable(first), stable(second));
        }
    }

    #[test]
    fn digits_in_names_distinguish_ids() {
        for [first, second] in [
            ["web@1 on m1", "web@2 on m1"],
            ["on m1", "on m2"],
            ["on 10.0.0.1", "on 10.0.0.2"],
            ["on 10-0-0-1", "on 10-0-0-2"],
        ] {
            assert_ne!(stable(first), stable(second));
        }
    }
}
