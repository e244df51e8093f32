//! Sprig functions for semantic versions, compatible with Go's `Masterminds/semver`.

use std::cmp::Ordering;

use super::super::super::value::{Schema, Type, Value, types::Field};
use super::super::{Function, fixed};
use super::{STRING, text_of};

/// The struct that `semver` returns. The field `String` holds its printed form.
static VERSION: Schema = Schema {
    name: "semver.Version",
    fields: &[
        Field::new("Major", Type::Uint64),
        Field::new("Minor", Type::Uint64),
        Field::new("Patch", Type::Uint64),
        Field::new("Prerelease", STRING),
        Field::new("Metadata", STRING),
        Field::new("Original", STRING),
        Field::new("String", STRING),
    ],
};

pub(super) const FUNCTIONS: &[Function] = &[
    fixed("sprig_semver", &[STRING], |_, values| {
        let text = text_of(&values[0]);
        let version = Version::parse(&text.lossy()).ok_or(INVALID)?;
        let [major, minor, patch] = version.numbers;
        let full = [("-", &version.prerelease), ("+", &version.metadata)];
        let full: String = full
            .iter()
            .filter(|(_, part)| !part.is_empty())
            .map(|(sign, part)| format!("{sign}{part}"))
            .collect();
        Ok(Value::Pointer(VERSION.fill(|field| match field {
            "Major" => Value::Uint64(major),
            "Minor" => Value::Uint64(minor),
            "Patch" => Value::Uint64(patch),
            "Prerelease" => version.prerelease.as_str().into(),
            "Metadata" => version.metadata.as_str().into(),
            "Original" => values[0].clone(),
            _ => format!("{major}.{minor}.{patch}{full}").into(),
        })))
    }),
    fixed("sprig_semverCompare", &[STRING, STRING], |_, values| {
        let (constraint, version) = (text_of(&values[0]), text_of(&values[1]));
        let wrong = || format!("improper constraint: {}", constraint.lossy());
        let groups: Option<Vec<Vec<Bound>>> = constraint.lossy().split("||").map(bounds).collect();
        let groups = groups.ok_or_else(wrong)?;
        let version = Version::parse(&version.lossy()).ok_or(INVALID)?;
        let fits = |group: &Vec<Bound>| {
            let has_prerelease = group.iter().any(|bound| !bound.version.prerelease.is_empty());
            (version.prerelease.is_empty() || has_prerelease)
                && group.iter().all(|bound| bound.accepts(&version))
        };
        Ok(Value::Bool(groups.iter().any(fits)))
    }),
];

const INVALID: &str = "Invalid Semantic Version";

#[derive(Debug, Clone, PartialEq)]
struct Version {
    numbers: [u64; 3],
    /// How many of the three numbers were specified.
    given: usize,
    prerelease: String,
    metadata: String,
}

impl Version {
    /// Parses a version such as `v1.2.3-rc.1+build`. Trailing numbers may be omitted, or be `x` in constraints.
    fn parse(text: &str) -> Option<Self> {
        let text = text.trim().strip_prefix('v').unwrap_or(text.trim());
        let (text, metadata) = text.split_once('+').unwrap_or((text, ""));
        let (text, prerelease) = text.split_once('-').unwrap_or((text, ""));
        let mut numbers = [0; 3];
        let mut given = 0;
        for (position, part) in text.split('.').enumerate() {
            if !matches!(part, "x" | "X" | "*") {
                *numbers.get_mut(position)? = part.parse().ok()?;
                given = position + 1;
            }
        }
        Some(Self { numbers, given, prerelease: prerelease.to_owned(), metadata: metadata.to_owned() })
    }

    fn order(&self, other: &Self) -> Ordering {
        let prerelease = match (self.prerelease.is_empty(), other.prerelease.is_empty()) {
            (true, false) => Ordering::Greater,
            (false, true) => Ordering::Less,
            _ => identifiers(&self.prerelease, &other.prerelease),
        };
        self.numbers.cmp(&other.numbers).then(prerelease)
    }
}

fn identifiers(one: &str, two: &str) -> Ordering {
    for (one, two) in one.split('.').zip(two.split('.')) {
        let order = match (one.parse::<u64>(), two.parse::<u64>()) {
            (Ok(one), Ok(two)) => one.cmp(&two),
            (Ok(_), Err(_)) => Ordering::Less,
            (Err(_), Ok(_)) => Ordering::Greater,
            (Err(_), Err(_)) => one.cmp(two),
        };
        if order != Ordering::Equal {
            return order;
        }
    }
    one.split('.').count().cmp(&two.split('.').count())
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Sign {
    Equal,
    Other,
    Greater,
    Less,
    AtLeast,
    AtMost,
    /// `~`: allows patch updates, or minor updates if only the major version is given.
    Tilde,
    /// `^`: allows updates that keep the first non-zero number.
    Caret,
}

const SIGNS: [(&str, Sign); 12] = [
    ("!=", Sign::Other),
    (">=", Sign::AtLeast),
    ("=>", Sign::AtLeast),
    ("<=", Sign::AtMost),
    ("=<", Sign::AtMost),
    ("~>", Sign::Tilde),
    ("=", Sign::Equal),
    (">", Sign::Greater),
    ("<", Sign::Less),
    ("~", Sign::Tilde),
    ("^", Sign::Caret),
    ("", Sign::Equal),
];

struct Bound {
    sign: Sign,
    version: Version,
}

/// Parses a group of bounds that must all hold, such as `>=1.2, <2` or `1.2 - 2.0`.
fn bounds(group: &str) -> Option<Vec<Bound>> {
    if let Some((first, last)) = group.split_once(" - ") {
        let bound = |sign, text: &str| Some(Bound { sign, version: Version::parse(text)? });
        return Some(vec![bound(Sign::AtLeast, first)?, bound(Sign::AtMost, last)?]);
    }
    let mut bounds = Vec::new();
    let mut rest = group.trim_start_matches([' ', ',']);
    while !rest.is_empty() {
        let (spelling, sign) = SIGNS.into_iter().find(|(spelling, _)| rest.starts_with(spelling))?;
        rest = rest[spelling.len()..].trim_start();
        let (text, after) = rest.split_at(rest.find([' ', ',']).unwrap_or(rest.len()));
        bounds.push(Bound { sign, version: Version::parse(text)? });
        rest = after.trim_start_matches([' ', ',']);
    }
    (!bounds.is_empty()).then_some(bounds)
}

impl Bound {
    fn accepts(&self, version: &Version) -> bool {
        let bound = &self.version;
        let order = version.order(bound);
        // Whether the first `count` numbers match.
        let is_same = |count: usize| version.numbers[..count] == bound.numbers[..count];
        let is_partial = bound.given < 3;
        match self.sign {
            Sign::Equal if is_partial => is_same(bound.given),
            Sign::Equal => order == Ordering::Equal,
            Sign::Other if is_partial => !is_same(bound.given),
            Sign::Other => order != Ordering::Equal,
            Sign::Greater if is_partial => order == Ordering::Greater && !is_same(bound.given),
            Sign::Greater => order == Ordering::Greater,
            Sign::Less => order == Ordering::Less,
            Sign::AtLeast => order != Ordering::Less,
            Sign::AtMost => order != Ordering::Greater || (is_partial && is_same(bound.given)),
            Sign::Tilde => order != Ordering::Less && is_same(bound.given.min(2)),
            Sign::Caret => {
                let fixed = bound.numbers.iter().position(|number| *number > 0).map_or(3, |first| first + 1);
                order != Ordering::Less && is_same(fixed.min(bound.given))
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::super::tests::call;

    #[test]
    fn versions_are_compared_with_constraints() {
        for (constraint, version, want) in [
            ("^1.2.0", "1.3.0", "true"),
            ("^1.2.0", "2.0.0", "false"),
            ("^0.2.3", "0.3.0", "false"),
            ("~1.2", "1.2.9", "true"),
            ("~1.2.3", "1.3.0", "false"),
            (">=1.2, <2", "1.9.9", "true"),
            (">= 1.2 < 1.5", "1.5.0", "false"),
            ("1.2 - 2.0.1", "2.0.1", "true"),
            ("1.x || >=3", "3.1", "true"),
            ("*", "0.0.1", "true"),
            (">1.0.0", "1.1.0-beta", "false"),
            (">1.0.0-0", "v1.1.0-beta", "true"),
            ("!=1.2.3", "1.2.3", "false"),
        ] {
            let given = [constraint.into(), version.into()];
            assert_eq!(call("sprig_semverCompare", &given), want, "{constraint} {version}");
        }
        assert_eq!(call("sprig_semver", &["v1.2-rc.1+a".into()]), "1.2.0-rc.1+a");
        assert!(
            call("sprig_semverCompare", &["new".into(), "1".into()]).contains("improper constraint: new")
        );
    }
}
