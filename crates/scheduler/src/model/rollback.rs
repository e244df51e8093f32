//! Chooses the versions to which a template and its instances return together.

use std::collections::BTreeMap;

use corediscover_base::unit_file::template_of;
use corediscover_catalog::schedule::attachments::DIGEST_KEY;
use corediscover_catalog::schedule::rows::SignedUnit;

/// When the text was first signed, in milliseconds since 1970.
pub fn signing_time(unit: &SignedUnit) -> u64 {
    unit.origin.as_ref().map_or(unit.version, |origin| origin.version)
}

/// The operator's part of the text. Instances of one file can have different digests.
fn written_lines(unit: &SignedUnit) -> impl Iterator<Item = &str> {
    unit.text.lines().filter(|line| !line.starts_with(DIGEST_KEY))
}

/// The files of the units in a rollback, by name.
#[derive(Default)]
pub struct Versions {
    pub current: BTreeMap<String, SignedUnit>,
    pub previous: BTreeMap<String, SignedUnit>,
}

impl Versions {
    /// An instance that was created after the last update has no history, and returns together with its template.
    pub fn target(&self, unit: &SignedUnit) -> Option<&SignedUnit> {
        let own = self.previous.get(&unit.name);
        let template = template_of(&unit.name).and_then(|name| self.current.get(&name));
        let Some(template) = template.filter(|template| template.text == unit.text) else { return own };
        // After one rollback, the history of such an instance contains the newer version that was rolled back.
        own.filter(|own| signing_time(own) <= signing_time(unit))
            .or_else(|| self.previous.get(&template.name))
    }

    /// Whether the unit has the file to which another member of its template returns. That happens after an
    /// interrupted update or rollback, and after a change to the attachments of only some instances.
    pub fn is_already_back(&self, unit: &SignedUnit) -> bool {
        let family = |unit: &SignedUnit| template_of(&unit.name).unwrap_or_else(|| unit.name.clone());
        let has_same_file = |other: &SignedUnit| written_lines(other).eq(written_lines(unit));
        let own_family = family(unit);
        let would_change_file = self.target(unit).is_some_and(|target| !has_same_file(target));
        self.current.values().filter(|other| family(other) == own_family).any(|other| {
            let Some(target) = self.previous.get(&other.name) else { return false };
            let is_newer = signing_time(other) > signing_time(unit);
            if has_same_file(other) {
                // Only its attachments return. The times prove nothing here, because `--replace` also renews the
                // versions of unchanged instances.
                (is_newer && target.text == unit.text)
                    || (would_change_file && self.target(other).is_some_and(has_same_file))
            } else {
                is_newer && has_same_file(target)
            }
        })
    }
}

#[cfg(test)]
mod tests {
    use super::{SignedUnit, Versions};

    #[test]
    fn repeated_rollback_brings_all_instances_to_the_same_version() {
        let file = |(instance, version): (&str, u64)| {
            let name = format!("web@{instance}.service");
            (name.clone(), SignedUnit { name, text: version.to_string(), version, ..SignedUnit::default() })
        };
        let versions = Versions {
            current: [("", 3), ("back", 2), ("pending", 3), ("added", 3), ("again", 3)].map(file).into(),
            previous: [("", 2), ("back", 1), ("pending", 2), ("again", 4)].map(file).into(),
        };
        for unit in versions.current.values() {
            let result = if versions.is_already_back(unit) { unit } else { versions.target(unit).unwrap() };
            assert_eq!(result.text, "2", "{}", unit.name);
        }
    }

    #[test]
    fn undoing_the_new_secret_of_one_instance_leaves_the_others_alone() {
        let file = |(instance, image, secret, version): (&str, &str, &str, u64)| {
            let (name, text) =
                (format!("web@{instance}.service"), format!("{image}\nAttachmentDigest={secret}"));
            (name.clone(), SignedUnit { name, text, version, ..SignedUnit::default() })
        };
        let versions = Versions {
            current: [("", "v2", "", 4), ("1", "v2", "new", 3), ("2", "v2", "b", 2)].map(file).into(),
            previous: [("", "v1", "", 1), ("1", "v2", "a", 2), ("2", "v1", "b", 1)].map(file).into(),
        };
        let returning = versions.current.values().filter(|unit| !versions.is_already_back(unit));
        assert_eq!(returning.map(|unit| &unit.name).collect::<Vec<_>>(), ["web@1.service"]);
    }
}
