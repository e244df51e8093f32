//! Adds the digest of a unit's attachments to its text, so that the signature covers them.

use corediscover_base::unit_file;
use corediscover_catalog::schedule::attachments::{DIGEST_KEY, check_digest};
use corediscover_catalog::schedule::requirements::Requirements;
use corediscover_catalog::schedule::rows::SignedUnit;

const HEADER: &str = "[X-Fleet]";

/// The line numbers and values of the digests in a text.
fn digests(text: &str) -> impl Iterator<Item = (usize, String)> {
    unit_file::parse(text, |_, _| {})
        .into_iter()
        .filter(|(_, option)| option.section == "X-Fleet" && option.key == DIGEST_KEY)
        .map(|(position, option)| (position.line, option.value))
}

/// The digest that belongs to the unit's version.
pub fn digest_of(text: &str) -> Option<String> {
    digests(text).next().map(|(_, digest)| digest)
}

/// The digest of the attachments that are stored. A replica's rules may add a second digest, which includes its logins.
pub fn stored_digest_of(text: &str) -> Option<String> {
    digests(text).last().map(|(_, digest)| digest)
}

/// The digest of the attachments that a machine has to install. An agent of release 0.3 ignores `AttachFile=`, so it can
/// store a unit without a digest, which must not replace a version that has its files.
pub fn attachment_digest(SignedUnit { name, text, .. }: &SignedUnit) -> Result<Option<String>, String> {
    let digest = Requirements::read(name, text).ok().and_then(|rules| rules.attachments);
    check_digest(text, digest.as_deref()).map(|()| digest)
}

fn line_ending(text: &str) -> &'static str {
    ["\r\n", "\n", "\r"].into_iter().find(|ending| text.contains(ending)).unwrap_or("\n")
}

/// Removes the digests from a text, such as the output of `fleet cat`. A text without one stays the same.
pub fn unseal(text: &str) -> String {
    let numbers: Vec<usize> = digests(text).map(|(line, _)| line).collect();
    if numbers.is_empty() {
        return text.to_owned();
    }
    let lines = (1..).zip(text.split_inclusive(if text.contains('\n') { '\n' } else { '\r' }));
    let kept: String = lines.filter(|(number, _)| !numbers.contains(number)).map(|(_, line)| line).collect();
    let body = kept.trim_end().strip_suffix(HEADER).filter(|body| body.ends_with(['\r', '\n']));
    body.unwrap_or(&kept).trim_end_matches(['\r', '\n']).to_owned() + line_ending(text)
}

/// Appends the digest to a text, in place of any earlier one.
pub fn seal(text: &str, digest: &str) -> String {
    let (body, end) = (unseal(text), line_ending(text));
    // The empty line ends a value whose last line has a backslash.
    format!("{}{end}{end}{HEADER}{end}{DIGEST_KEY}={digest}{end}", body.trim_end_matches(['\r', '\n']))
}

pub fn is_equal_without_digest(one: &str, other: &str) -> bool {
    seal(one, "") == seal(other, "")
}

#[cfg(test)]
mod tests {
    use super::{SignedUnit, attachment_digest, seal};

    #[test]
    fn machine_refuses_a_unit_whose_declared_files_are_not_sealed() {
        let read = |text: &str| {
            attachment_digest(&SignedUnit {
                name: "a.service".into(),
                text: text.into(),
                ..SignedUnit::default()
            })
        };
        let (text, digest) = ("[X-Fleet]\nAttachFile=env\n", "a".repeat(64));
        assert!(read(text).unwrap_err().contains("nothing is attached"));
        assert_eq!(read(&seal(text, &digest)), Ok(Some(digest)));
        assert_eq!(read("[Service]\nExecStart=/bin/true\n"), Ok(None));
    }
}
