//! Flags that grant permissions to a token or role.

use super::rows::{Grants, Link, NodeIdentity, ServiceIdentity, TemplatedPolicy, Variables};

/// Flags shared by tokens and roles.
#[derive(clap::Args, Default)]
pub(super) struct GrantArgs {
    /// ID or ID prefix of a policy to attach; may be repeated.
    #[arg(long, value_name = "ID")]
    policy_id: Vec<String>,
    /// Name of a policy to attach; may be repeated.
    #[arg(long, value_name = "NAME")]
    policy_name: Vec<String>,
    /// Service identity to attach, optionally limited to datacenters: `web:dc1,dc2`; may be repeated.
    #[arg(long, value_name = "SERVICE")]
    service_identity: Vec<String>,
    /// Node identity to attach, which lets that node's agent register itself: `n1:dc1`; may be repeated.
    #[arg(long, value_name = "NODE:DATACENTER")]
    node_identity: Vec<String>,
    /// Name of a templated policy to attach, such as `builtin/service`.
    #[arg(long, value_name = "NAME")]
    templated_policy: Option<String>,
    /// Value for the variable of the templated policy: `name:web`.
    #[arg(long, value_name = "NAME:VALUE", requires = "templated_policy")]
    var: Option<String>,
}

/// Flags that attach roles to a token.
#[derive(clap::Args, Default)]
pub(super) struct RoleArgs {
    /// ID or ID prefix of a role to attach; may be repeated.
    #[arg(long, value_name = "ID")]
    role_id: Vec<String>,
    /// Name of a role to attach; may be repeated.
    #[arg(long, value_name = "NAME")]
    role_name: Vec<String>,
}

/// Flags that add to a token's permissions.
#[derive(clap::Args)]
#[allow(clippy::struct_field_names, reason = "the fields are named after Consul's flags")]
pub(super) struct AppendArgs {
    /// ID or ID prefix of a policy to add to the existing ones; may be repeated.
    #[arg(long, value_name = "ID")]
    append_policy_id: Vec<String>,
    /// Name of a policy to add to the existing ones; may be repeated.
    #[arg(long, value_name = "NAME")]
    append_policy_name: Vec<String>,
    /// ID or ID prefix of a role to add to the existing ones; may be repeated.
    #[arg(long, value_name = "ID")]
    append_role_id: Vec<String>,
    /// Name of a role to add to the existing ones; may be repeated.
    #[arg(long, value_name = "NAME")]
    append_role_name: Vec<String>,
    /// Service identity to add, which replaces one of the same service; may be repeated.
    #[arg(long, value_name = "SERVICE")]
    append_service_identity: Vec<String>,
    /// Node identity to add to the existing ones; may be repeated.
    #[arg(long, value_name = "NODE:DATACENTER")]
    append_node_identity: Vec<String>,
}

/// Flags that make an update add to a token's permissions. Consul's flags each apply to one kind of permission. Ours
/// apply to all kinds, because scripts for earlier releases would otherwise revoke permissions.
#[derive(clap::Args)]
#[allow(clippy::struct_field_names, reason = "the fields are named after Consul's flags")]
pub(super) struct MergeArgs {
    /// Add the given policies, roles and identities to the existing ones instead of replacing them.
    #[arg(long)]
    merge_policies: bool,
    /// Same as --merge-policies.
    #[arg(long, hide = true)]
    merge_roles: bool,
    /// Same as --merge-policies.
    #[arg(long, hide = true)]
    merge_service_identities: bool,
    /// Same as --merge-policies.
    #[arg(long, hide = true)]
    merge_node_identities: bool,
    /// Same as --merge-policies.
    #[arg(long, hide = true)]
    merge_templated_policies: bool,
}

impl MergeArgs {
    pub(super) fn any(&self) -> bool {
        self.merge_policies
            || self.merge_roles
            || self.merge_service_identities
            || self.merge_node_identities
            || self.merge_templated_policies
    }

    /// The kinds of permissions in `current` that these flags keep, although Consul would replace them with `given`.
    pub(super) fn kept_unlike_consul(&self, current: &Grants, given: &Grants) -> Vec<&'static str> {
        fn in_both<T>(current: &[T], given: &[T]) -> bool {
            !current.is_empty() && !given.is_empty()
        }
        let kinds = [
            ("policies", !self.merge_policies && in_both(&current.policies, &given.policies)),
            ("roles", !self.merge_roles && in_both(&current.roles, &given.roles)),
            (
                "service identities",
                !self.merge_service_identities
                    && in_both(&current.service_identities, &given.service_identities),
            ),
            (
                "node identities",
                !self.merge_node_identities && in_both(&current.node_identities, &given.node_identities),
            ),
        ];
        kinds.into_iter().filter(|(_, differs)| *differs && self.any()).map(|(kind, _)| kind).collect()
    }
}

impl AppendArgs {
    /// Converts the flags to grants. Fails if an identity is malformed.
    pub(super) fn read(self) -> Result<Grants, String> {
        let roles = links(&self.append_role_id, &self.append_role_name);
        let others = GrantArgs {
            policy_id: self.append_policy_id,
            policy_name: self.append_policy_name,
            service_identity: self.append_service_identity,
            node_identity: self.append_node_identity,
            ..GrantArgs::default()
        };
        Ok(Grants { roles, ..others.read()? })
    }
}

impl RoleArgs {
    pub(super) fn links(&self) -> Vec<Link> {
        links(&self.role_id, &self.role_name)
    }
}

impl GrantArgs {
    /// Converts the flags to grants. Fails if an identity or `--var` is malformed.
    pub(super) fn read(&self) -> Result<Grants, String> {
        let services = self.service_identity.iter().map(|text| {
            let parts: Vec<&str> = text.split(':').collect();
            let (name, places) = match parts[..] {
                [name] => (name, Vec::new()),
                [name, places] => (name, places.split(',').map(str::to_owned).collect()),
                _ => return Err(format!("Malformed -service-identity argument: {text:?}")),
            };
            Ok(ServiceIdentity { service_name: name.to_owned(), datacenters: places })
        });
        let nodes = self.node_identity.iter().map(|text| {
            let pair = text.split_once(':').filter(|(_, place)| !place.contains(':'));
            let (name, place) = pair.ok_or_else(|| format!("Malformed -node-identity argument: {text:?}"))?;
            Ok(NodeIdentity { node_name: name.to_owned(), datacenter: place.to_owned() })
        });
        let template_variables = self.var.as_deref().map(variable).transpose()?;
        let templated = self.templated_policy.iter().map(|name| TemplatedPolicy {
            template_name: name.clone(),
            template_variables: template_variables.clone(),
            datacenters: Vec::new(),
        });
        Ok(Grants {
            policies: links(&self.policy_id, &self.policy_name),
            roles: Vec::new(),
            service_identities: services.collect::<Result<_, String>>()?,
            node_identities: nodes.collect::<Result<_, String>>()?,
            templated_policies: templated.collect(),
        })
    }
}

/// Parses a `--var` argument. The only variable of templated policies is `name`.
pub(super) fn variable(text: &str) -> Result<Variables, String> {
    match text.split_once(':') {
        Some((key, value)) if key.eq_ignore_ascii_case("name") => Ok(Variables { name: value.to_owned() }),
        _ => Err(format!("Malformed -var argument: {text:?}; expected `name:VALUE`")),
    }
}

fn links(ids: &[String], names: &[String]) -> Vec<Link> {
    let ids = ids.iter().map(|id| Link { id: id.clone(), ..Link::default() });
    ids.chain(names.iter().map(|name| Link { name: name.clone(), ..Link::default() })).collect()
}

impl Grants {
    pub(super) fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    /// Merges `given` into these grants. Each non-empty list in `given` replaces the current list, or extends
    /// it if `add` is set. A service identity always replaces those of the same service.
    pub(super) fn change(&mut self, given: Self, add: bool) {
        merge(&mut self.policies, given.policies, add);
        merge(&mut self.roles, given.roles, add);
        let services = &given.service_identities;
        self.service_identities.retain(|old| {
            services.contains(old) || services.iter().all(|new| new.service_name != old.service_name)
        });
        merge(&mut self.service_identities, given.service_identities, add);
        merge(&mut self.node_identities, given.node_identities, add);
        merge(&mut self.templated_policies, given.templated_policies, add);
    }
}

fn merge<T: PartialEq>(ours: &mut Vec<T>, given: Vec<T>, add: bool) {
    if !add && !given.is_empty() {
        ours.clear();
    }
    for one in given {
        if !ours.contains(&one) {
            ours.push(one);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::GrantArgs;

    #[test]
    fn parses_and_merges_identities_with_datacenters() {
        let args = GrantArgs {
            service_identity: vec!["web".to_owned(), "db:dc1,dc2".to_owned()],
            node_identity: vec!["n1:dc1".to_owned()],
            ..GrantArgs::default()
        };
        let mut grants = args.read().unwrap();
        assert_eq!(grants.service_identities[1].datacenters, ["dc1", "dc2"]);
        assert_eq!(grants.node_identities[0].datacenter, "dc1");
        let other = GrantArgs { service_identity: vec!["api".to_owned()], ..GrantArgs::default() };
        grants.change(other.read().unwrap(), true);
        assert_eq!(grants.service_identities.len(), 3);
        let limited = GrantArgs { service_identity: vec!["web:dc2".to_owned()], ..GrantArgs::default() };
        grants.change(limited.read().unwrap(), true);
        assert_eq!(grants.service_identities.len(), 3);
        assert_eq!(grants.service_identities[2].datacenters, ["dc2"]);
        grants.change(other.read().unwrap(), false);
        assert_eq!((grants.service_identities.len(), grants.node_identities.len()), (1, 1));
        for wrong in ["a:b:c", "n"] {
            let args = GrantArgs { node_identity: vec![wrong.to_owned()], ..GrantArgs::default() };
            assert!(args.read().is_err(), "{wrong}");
        }
    }
}
