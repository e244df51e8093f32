//! Operations shared by `acl policy`, `acl role` and `acl token`: find, read, list and delete.

use corediscover_base::url::escape;
use serde::de::DeserializeOwned;

use super::rows::{Grants, Link, Policy, Role, Token};
use super::{Agent, ID_LENGTH, Selector, failed, whole_id};
use crate::cli::{EXIT_SUCCESS, Output, usage_of};

const NO_SELECTOR: &str = "Must specify either the -id or -name parameters";

/// A kind of ACL object.
pub(super) trait Kind: DeserializeOwned {
    /// Singular name, used in messages and in the API path of one object.
    const ONE: &'static str;
    /// Plural name, used in the API path of the list.
    const ALL: &'static str;
    /// Whether a full name is accepted in place of an ID.
    const NAME_IS_ID: bool = false;

    fn id(&self) -> &String;

    /// The object's name; empty for kinds without names.
    fn name(&self) -> &str;
}

impl Kind for Policy {
    const ONE: &'static str = "policy";
    const ALL: &'static str = "policies";
    // Consul accepts the name of a built-in policy as an ID.
    const NAME_IS_ID: bool = true;

    fn id(&self) -> &String {
        &self.id
    }

    fn name(&self) -> &str {
        &self.name
    }
}

impl Kind for Role {
    const ONE: &'static str = "role";
    const ALL: &'static str = "roles";

    fn id(&self) -> &String {
        &self.id
    }

    fn name(&self) -> &str {
        &self.name
    }
}

impl Kind for Token {
    const ONE: &'static str = "token";
    const ALL: &'static str = "tokens";

    fn id(&self) -> &String {
        &self.accessor_id
    }

    fn name(&self) -> &'static str {
        ""
    }
}

/// Returns the API path of the object with this ID.
pub(super) fn path<T: Kind>(id: &str) -> String {
    format!("/v1/acl/{}/{}", T::ONE, escape(id))
}

/// Reports that `--name` is required to create an object.
pub(super) fn refuse_no_name(output: &mut Output) -> u8 {
    output.refuse(&format!("Missing require '-name' flag\n{}", usage_of("acl").trim_end()))
}

impl Agent<'_> {
    pub(super) fn read<T: Kind>(&self, id: &str) -> anyhow::Result<T> {
        self.get(&path::<T>(id), &format!("Error reading {} {id:?}", T::ONE))
    }

    pub(super) fn list<T: Kind>(&self) -> anyhow::Result<Vec<T>> {
        self.all(&format!("Failed to retrieve the {} list", T::ONE))
    }

    fn all<T: Kind>(&self, what: &str) -> anyhow::Result<Vec<T>> {
        self.get(&format!("/v1/acl/{}", T::ALL), what)
    }

    /// Deletes the object whose ID [`Self::find`] returned, and prints a confirmation. If the lookup failed,
    /// returns its exit code.
    pub(super) fn delete_found<T: Kind>(
        &self,
        found: Result<String, u8>,
        output: &mut Output,
    ) -> anyhow::Result<u8> {
        let id = match found {
            Ok(id) => id,
            Err(code) => return Ok(code),
        };
        self.delete(&path::<T>(&id), &format!("Error deleting {} {id:?}", T::ONE))?;
        let (first, rest) = T::ONE.split_at(1);
        output.data(&format!("{}{rest} {id:?} deleted successfully\n", first.to_ascii_uppercase()))?;
        Ok(EXIT_SUCCESS)
    }

    /// Resolves `which` to a full ID. On failure, prints the reason and returns the exit code.
    pub(super) fn find<T: Kind>(
        &self,
        which: &Selector,
        output: &mut Output,
    ) -> anyhow::Result<Result<String, u8>> {
        let Selector { id, name } = which;
        if id.is_empty() && name.is_empty() {
            return Ok(Err(output.refuse(NO_SELECTOR)));
        }
        if id.len() == ID_LENGTH {
            return Ok(Ok(id.clone()));
        }
        let problem = format!("Error determining {} ID", T::ONE);
        let rows: Vec<T> = self.all(&problem)?;
        let named = |name: &str| rows.iter().find(|row| row.name() == name).map(|row| row.id().clone());
        let found = if id.is_empty() {
            named(name).ok_or_else(|| format!("No such {} with name {name}", T::ONE))
        } else {
            let by_name = if T::NAME_IS_ID { named(id) } else { None };
            by_name.map_or_else(|| whole_id(id, T::ONE, rows.iter().map(T::id)), Ok)
        };
        Ok(found.map_err(|error| failed(output, &format!("{problem}: {error}"))))
    }

    /// Replaces the ID prefixes of policies and roles with whole IDs, which the API requires.
    pub(super) fn expand_ids(&self, grants: &mut Grants) -> anyhow::Result<()> {
        self.expand_links::<Policy>(&mut grants.policies)?;
        self.expand_links::<Role>(&mut grants.roles)
    }

    fn expand_links<T: Kind>(&self, links: &mut [Link]) -> anyhow::Result<()> {
        let is_prefix = |link: &Link| (1..ID_LENGTH).contains(&link.id.len());
        if !links.iter().any(is_prefix) {
            return Ok(());
        }
        let rows: Vec<T> = self.all(&format!("Error resolving {} ID", T::ONE))?;
        for link in links.iter_mut().filter(|link| is_prefix(link)) {
            link.id = whole_id(&link.id, T::ONE, rows.iter().map(T::id))
                .map_err(|error| anyhow::anyhow!("Error resolving {} ID {}: {error}", T::ONE, link.id))?;
        }
        Ok(())
    }
}
