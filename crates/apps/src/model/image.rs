//! Chooses the reference under which all replicas run the same image.

use std::collections::BTreeSet;

use corediscover_catalog::schedule::inventory::normalize_reference;
pub use corediscover_scheduler::model::inspection::Inspection;

/// The registry of the images that `deploy` pushes. RFC 2606 reserves the name, so no stranger can serve them.
const PUSHED_PREFIX: &str = "app.invalid/";
/// The repository of the tags that mark the images that were pulled for applications. A pushed image has no such path.
pub const PULLED: &str = "app.invalid/pulled/image";

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Image {
    /// The name in the Compose file.
    pub source: String,
    /// The reference that the machines use.
    pub reference: String,
    /// A digest of the content, if the reference does not determine it.
    pub content: Option<String>,
    /// The paths of the image's `VOLUME` instructions.
    pub volumes: BTreeSet<String>,
    /// The registry whose login travels with the service.
    pub login: Option<String>,
}

impl Image {
    /// Stands for an image that has not been built or pulled yet.
    pub fn unresolved(source: &str) -> Self {
        Self { source: source.to_owned(), reference: normalize_reference(source), ..Self::default() }
    }

    /// An image of the workstation, from the output of `docker image inspect`.
    pub fn to_push(source: &str, application: &str, inspection: &Inspection) -> Self {
        let words =
            application.split(|one: char| !one.is_ascii_alphanumeric()).filter(|word| !word.is_empty());
        let name = words.collect::<Vec<_>>().join("-").to_ascii_lowercase();
        let reference = format!("{PUSHED_PREFIX}{name}:{}", inspection.content());
        Self { reference, volumes: inspection.volumes(), ..Self::unresolved(source) }
    }

    /// An image that only machines have.
    pub fn without_registry(source: &str, inspection: &Inspection) -> Self {
        Self {
            volumes: inspection.volumes(),
            content: Some(inspection.content()),
            ..Self::unresolved(source)
        }
    }

    /// An image of a machine, with the digest that Docker lists for it. See [`has_local_digest`].
    pub fn on_machine(source: &str, inspection: &Inspection) -> Self {
        let image = Self { volumes: inspection.volumes(), ..Self::unresolved(source) };
        let own = repository(source);
        let digests = inspection.repo_digests.as_deref().unwrap_or_default();
        let exact = digests.iter().find(|digest| own == repository(digest));
        // Docker omits its default registry and namespace from the names that it lists.
        let shortened = || digests.iter().find(|digest| own.ends_with(&format!("/{}", repository(digest))));
        match exact.or_else(shortened).cloned() {
            _ if source.contains('@') => image,
            Some(reference) => Self { reference, ..image },
            None => Self::without_registry(source, inspection),
        }
    }

    pub fn is_pushed(&self) -> bool {
        is_pushed(&self.reference)
    }

    pub fn has_digest(&self) -> bool {
        self.reference.contains('@')
    }
}

/// Whether Docker has computed the image's digest itself. containerd's image store does that for every image, so the
/// digest does not show that a registry has it.
pub fn has_local_digest(inspection: &Inspection) -> bool {
    let is_own = |id: &String| inspection.repo_digests.iter().flatten().any(|digest| digest.ends_with(id));
    inspection.descriptor.is_some() || inspection.id.as_ref().is_some_and(is_own)
}

/// Whether Docker lists the reference `written` as `listed`, which omits its default registry and namespace.
pub fn is_same_name(written: &str, listed: &str) -> bool {
    let written = normalize_reference(written);
    written == listed || written.ends_with(&format!("/{listed}"))
}

/// Whether `deploy` has pushed the image.
pub fn is_pushed(reference: &str) -> bool {
    reference.starts_with(PUSHED_PREFIX)
}

/// Whether a reference can be written into a unit file and a command line, and has none of the usual typing errors.
pub fn is_valid(reference: &str) -> bool {
    let path = repository(&reference[registry(reference).map_or(0, str::len)..]);
    reference.len() <= 400
        && path.ends_with(|last: char| last.is_ascii_alphanumeric())
        && !path.contains(|one: char| one.is_ascii_uppercase())
        && reference.starts_with(|first: char| first.is_ascii_alphanumeric())
        && reference.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"/_.:@-".contains(&byte))
}

/// The registry that a reference names; `None` for the engine's default.
pub fn registry(reference: &str) -> Option<&str> {
    let (first, _) = reference.split_once('/')?;
    (first.contains(['.', ':']) || first == "localhost").then_some(first)
}

pub fn repository(reference: &str) -> &str {
    let name = reference.split('@').next().unwrap_or_default();
    name.rsplit_once(':').filter(|(_, tag)| !tag.contains('/')).map_or(name, |(repository, _)| repository)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::{Image, is_valid};

    #[test]
    fn only_the_registry_and_the_tag_may_have_capital_letters() {
        assert!(["A.test:5000/team/web:RC1", "web@sha256:1"].into_iter().all(is_valid));
        assert!(!["WEB", "web.", "a.test/Team/web", "-web"].into_iter().any(is_valid));
    }

    #[test]
    fn tag_is_replaced_only_by_a_digest_of_the_same_repository() {
        let inspection = serde_json::from_value(
            json!({"RepoDigests": ["other@sha256:0", "a.test:5000/other@sha256:1", "web@sha256:2"]}),
        )
        .unwrap();
        for (source, wanted) in [
            ("web:1", "web@sha256:2"),
            ("hub.test/library/web", "web@sha256:2"),
            ("a.test:5000/other", "a.test:5000/other@sha256:1"),
            ("web@sha256:3", "web@sha256:3"),
            ("local", "local:latest"),
        ] {
            let image = Image::on_machine(source, &inspection);
            assert_eq!((image.reference.as_str(), image.content.is_some()), (wanted, source == "local"));
        }
    }
}
