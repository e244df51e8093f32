//! The decisions about local paths and adopted data that a unit stores, so that later deployments keep them.

use std::collections::BTreeMap;

use super::Choice;
use crate::model::container::Ownership;

const SENDS: [(&str, Choice); 4] = [
    ("Sends", Choice::Files),
    ("SendsTracked", Choice::Tracked),
    ("SendsConfiguration", Choice::Configuration),
    ("WasEmpty", Choice::Empty),
];
const ORIGIN: &str = "Origin";
const HOST_NAME: &str = "HostName";
const OWNER: &str = "Owner";

/// The paths are those that the operator would write, such as `./data`.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Remembered {
    /// The paths that are or may be sent, each with the part that is sent.
    pub sent: BTreeMap<String, Choice>,
    /// The data on the machine for each path that is synced or was adopted, and for each [`anonymous_key`].
    pub origins: BTreeMap<String, String>,
    /// The host name of each adopted service with data, by the service.
    pub host_names: BTreeMap<String, String>,
    /// The owner that each writable path had at its first deployment.
    pub owners: BTreeMap<String, Ownership>,
}

/// Identifies an anonymous volume that was adopted.
pub fn anonymous_key(service: &str, target: &str) -> String {
    format!("{service}:{}", target.trim_end_matches('/'))
}

impl Remembered {
    /// The part about one piece of data, which its anchor keeps after the services are gone.
    #[must_use]
    pub fn about(&self, source: &str) -> Self {
        let mut part = self.clone();
        part.origins.retain(|_, other| other == source);
        part.sent.retain(|path, _| part.origins.contains_key(path));
        Self { owners: BTreeMap::new(), ..part }
    }

    /// The synced directories on the machine.
    pub fn synced(&self) -> impl Iterator<Item = &String> {
        self.origins.iter().filter(|(path, _)| self.sent.contains_key(*path)).map(|(_, source)| source)
    }

    pub fn merge(&mut self, mut other: Self) {
        self.sent.append(&mut other.sent);
        self.origins.append(&mut other.origins);
        self.host_names.append(&mut other.host_names);
        self.owners.append(&mut other.owners);
    }

    /// The assignments for the unit's section.
    pub fn lines(&self) -> Vec<String> {
        let mut lines = Vec::new();
        for (key, choice) in SENDS {
            lines.extend(
                self.sent.iter().filter(|(_, own)| **own == choice).map(|(path, _)| format!("{key}={path}")),
            );
        }
        // The source of a mount has no colon.
        lines.extend(self.origins.iter().map(|(path, source)| format!("{ORIGIN}={path}:{source}")));
        lines.extend(self.host_names.iter().map(|(service, name)| format!("{HOST_NAME}={service}:{name}")));
        for (path, Ownership { user, group, is_fixed, mode }) in &self.owners {
            lines.push(format!("{OWNER}={user} {group} {mode:o} {is_fixed} {path}"));
        }
        lines
    }

    /// `all` returns the values of a key in the unit's section.
    pub fn parse(all: impl Fn(&'static str) -> Vec<String>) -> Self {
        let origin =
            |line: &String| line.rsplit_once(':').map(|(path, source)| (path.to_owned(), source.to_owned()));
        let owner = |line: &String| {
            let [user, group, mode, is_fixed, path] = line.splitn(5, ' ').collect::<Vec<_>>()[..] else {
                return None;
            };
            let ownership = Ownership {
                user: user.parse().ok()?,
                group: group.parse().ok()?,
                is_fixed: is_fixed.parse().ok()?,
                mode: u32::from_str_radix(mode, 8).ok()?,
            };
            Some((path.to_owned(), ownership))
        };
        Self {
            sent: SENDS
                .into_iter()
                .flat_map(|(key, choice)| all(key).into_iter().map(move |path| (path, choice)))
                .collect(),
            origins: all(ORIGIN).iter().filter_map(origin).collect(),
            host_names: all(HOST_NAME).iter().filter_map(origin).collect(),
            owners: all(OWNER).iter().filter_map(owner).collect(),
        }
    }
}
