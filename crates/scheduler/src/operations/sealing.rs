//! Chooses the salts of attachments, so that unchanged files give a unit its stored text again.

use std::collections::BTreeMap;
use std::sync::Arc;

use corediscover_base::secret::Secret;
use corediscover_base::unit_file::template_of;
use corediscover_catalog::acl::{Level, SecurityStatus};
use corediscover_catalog::schedule::attachments::{Attachments, Login};
use corediscover_catalog::schedule::overview::NAMES_MAX;
use corediscover_catalog::schedule::rows::SignedUnit;
use corediscover_host::console::Console;
use corediscover_host::hint::causes;

use super::cluster::Cluster;
use super::transport::Request;
use crate::model::attach::seal::{digest_of, seal, stored_digest_of, unseal};

/// Seals the units of one command.
#[derive(Default)]
pub struct Sealer {
    /// The digests of the stored units, by name.
    stored: BTreeMap<String, String>,
    /// The salts by [`family`] and digest. Other units share no digest, which would reveal that their files are equal.
    salts: BTreeMap<String, BTreeMap<String, Secret>>,
    /// The attachments of the sealed texts, by digest.
    sealed: BTreeMap<String, Arc<Attachments>>,
}

/// The name that a template and its instances have in common.
fn family(name: &str) -> String {
    template_of(name).unwrap_or_else(|| name.to_owned())
}

impl Sealer {
    pub fn new<'a>(
        cluster: &Cluster<'_>,
        units: impl Iterator<Item = &'a SignedUnit>,
    ) -> anyhow::Result<Self> {
        let stored = units.filter_map(|unit| Some((unit.name.clone(), digest_of(&unit.text)?)));
        let mut sealer = Self { stored: stored.collect(), ..Self::default() };
        for names in sealer.stored.keys().cloned().collect::<Vec<_>>().chunks(NAMES_MAX) {
            for (name, salt) in cluster.send::<BTreeMap<String, Secret>>(&Request::Salts(names.to_vec()))? {
                let entry = sealer.stored.get(&name).map(|digest| (digest.clone(), salt));
                sealer.salts.entry(family(&name)).or_default().extend(entry);
            }
        }
        Ok(sealer)
    }

    /// The text to sign. A salt is reused only for the same attachments, so an old salt reveals nothing about new secrets.
    pub fn seal(
        &mut self,
        name: &str,
        text: &str,
        attachments: Option<&Attachments>,
    ) -> anyhow::Result<String> {
        self.seal_with(name, text, attachments, rand::random)
    }

    /// Like [`Sealer::seal`], with the caller's RNG. Outside tests, its numbers must be unpredictable.
    pub fn seal_with(
        &mut self,
        name: &str,
        text: &str,
        attachments: Option<&Attachments>,
        new_salt: impl FnOnce() -> u128,
    ) -> anyhow::Result<String> {
        let Some(attachments) = attachments else { return Ok(unseal(text)) };
        let with_salt = |salt| Attachments { salt, ..attachments.clone() };
        let salts = self.salts.entry(family(name)).or_default();
        let preferred = [self.stored.get(name), self.stored.get(&family(name))];
        let preferred = preferred.into_iter().filter_map(|digest| salts.get_key_value(digest?));
        let unchanged = preferred.chain(salts.iter()).find_map(|(digest, salt)| {
            Some(with_salt(salt.clone())).filter(|salted| salted.digest() == *digest)
        });
        let salted = unchanged.unwrap_or_else(|| with_salt(format!("{:032x}", new_salt()).into()));
        salted.check().map_err(anyhow::Error::msg)?;
        let digest = salted.digest();
        salts.insert(digest.clone(), salted.salt.clone());
        self.sealed.insert(digest.clone(), Arc::new(salted));
        Ok(seal(text, &digest))
    }

    /// The digest of a sealed text's files together with these logins, or `None` without any. The text stays as it is.
    pub fn add_logins(
        &mut self,
        text: &str,
        logins: BTreeMap<String, Login>,
    ) -> anyhow::Result<Option<String>> {
        let Some(files) = self.attachments(text).filter(|_| !logins.is_empty()) else { return Ok(None) };
        let all = Attachments { logins, ..Arc::unwrap_or_clone(files) };
        all.check().map_err(anyhow::Error::msg)?;
        let digest = all.digest();
        self.sealed.insert(digest.clone(), Arc::new(all));
        Ok(Some(digest))
    }

    /// The attachments of a text that this command has sealed.
    pub fn attachments(&self, text: &str) -> Option<Arc<Attachments>> {
        self.sealed.get(&stored_digest_of(text)?).cloned()
    }
}

/// Warns unless the cluster denies requests without a token.
pub fn warn_if_open(cluster: &Cluster<'_>, output: &mut dyn Console) {
    let risk = "anyone with API access could obtain the attached files and logins";
    match cluster.send::<SecurityStatus>(&Request::Security) {
        Ok(status) if status.default_policy == Level::Deny => {}
        Ok(_) => output.note(&format!(
            "warning: the cluster is not in secure mode, so {risk}. Run `corediscover fleet secure`"
        )),
        Err(error) => output.note(&format!(
            "warning: cannot check for secure mode, without which {risk}: {}",
            causes(&error)
        )),
    }
}
