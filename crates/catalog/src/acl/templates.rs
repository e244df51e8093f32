//! Policy templates that take a name: service and node identities, and Consul's templated policies.

use super::{Rules, rules};

/// The placeholder for the name in a template.
const NAME: &str = "{{.Name}}";
/// The JSON schema for the variables of a template that takes a name.
const NAME_NEEDED: &str =
    r#"{"type":"object","properties":{"name":{"type":"string","minLength":1}},"required":["name"]}"#;

/// A templated policy.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Template {
    /// Its name, `builtin/…`.
    pub name: &'static str,
    /// A description for users.
    pub description: &'static str,
    /// The rules, which may contain the placeholder `{{.Name}}`.
    pub text: &'static str,
}

/// The template for a service that registers itself and discovers others. Service identities use it too.
pub const SERVICE: Template = Template {
    name: "builtin/service",
    description: "For a service that registers itself and its sidecar proxy, and discovers other services.",
    text: "\nservice \"{{.Name}}\" {\n\tpolicy = \"write\"\n}\nservice \"{{.Name}}-sidecar-proxy\" {\n\tpolicy = \"write\"\n}\n\
           service_prefix \"\" {\n\tpolicy = \"read\"\n}\nnode_prefix \"\" {\n\tpolicy = \"read\"\n}",
};

/// The template for a node's agent. Node identities use it too.
pub const NODE: Template = Template {
    name: "builtin/node",
    description: "For an agent, which registers its node and discovers services.",
    text: "\nnode \"{{.Name}}\" {\n\tpolicy = \"write\"\n}\nservice_prefix \"\" {\n\tpolicy = \"read\"\n}",
};

const NOMAD_CLIENT: Template = Template {
    name: "builtin/nomad-client",
    description: "For a Nomad client.",
    text: "agent_prefix \"\" {\n  policy = \"read\"\n}\nnode_prefix \"\" {\n  policy = \"read\"\n}\n\
           service_prefix \"\" {\n  policy = \"write\"\n}\nkey_prefix \"\" {\n  policy = \"read\"\n}",
};

/// Earlier releases required a name for [`NOMAD_CLIENT`]. Tokens with a name must neither lose nor gain permissions.
const NAMED_NOMAD_CLIENT: &str = "agent \"{{.Name}}\" {\n  policy = \"read\"\n}\nnode \"{{.Name}}\" {\n  policy = \"write\"\n}\n\
                                  service_prefix \"\" {\n  policy = \"write\"\n}\n";

/// All templates, sorted by name.
pub const TEMPLATES: [Template; 6] = [
    Template {
        name: "builtin/api-gateway",
        description: "For an API gateway.",
        text: "mesh = \"read\"\nnode_prefix \"\" {\n\tpolicy = \"read\"\n}\nservice_prefix \"\" {\n\tpolicy = \"read\"\n}\n\
               service \"{{.Name}}\" {\n\tpolicy = \"write\"\n}",
    },
    Template {
        name: "builtin/dns",
        description: "For DNS queries.",
        text: "\nnode_prefix \"\" {\n\tpolicy = \"read\"\n}\nservice_prefix \"\" {\n\tpolicy = \"read\"\n}\n\
               query_prefix \"\" {\n\tpolicy = \"read\"\n}",
    },
    NODE,
    NOMAD_CLIENT,
    Template {
        name: "builtin/nomad-server",
        description: "For a Nomad server.",
        text: "\nacl = \"write\"\nagent_prefix \"\" {\n  policy = \"read\"\n}\nnode_prefix \"\" {\n  policy = \"read\"\n}\n\
               service_prefix \"\" {\n  policy = \"write\"\n}",
    },
    SERVICE,
];

impl Template {
    /// The template with this name.
    pub fn named(name: &str) -> Option<Self> {
        TEMPLATES.into_iter().find(|template| template.name == name)
    }

    /// The form of the template that applies to a grant with this name, which may be empty.
    pub(crate) fn variant_for(&self, name: &str) -> Self {
        if *self == NOMAD_CLIENT && !name.is_empty() {
            Self { text: NAMED_NOMAD_CLIENT, ..*self }
        } else {
            *self
        }
    }

    /// Whether the template takes a name.
    pub fn needs_name(&self) -> bool {
        self.text.contains(NAME)
    }

    /// The JSON schema of the template's variables; empty if it has none.
    pub fn schema(&self) -> &'static str {
        if self.needs_name() { NAME_NEEDED } else { "" }
    }

    /// Renders the rules for `name` as text, for display.
    pub fn text_for(&self, name: &str) -> String {
        let quoted = rules::quoted(name);
        self.variant_for(name).text.replace(NAME, &quoted[1..quoted.len() - 1])
    }

    /// Builds the rules for `name`, which may contain any characters.
    pub fn rules_for(&self, name: &str) -> Rules {
        rules::parse(self.variant_for(name).text)
            .map_or_else(|_| Rules::closed(), |rules| rules.with_name(NAME, name))
    }
}

#[cfg(test)]
mod tests {
    use super::{NODE, SERVICE, TEMPLATES, Template};
    use crate::acl::{Access, DefaultPolicy, Permissions, Resource, Rules};

    #[test]
    fn nomad_client_needs_no_name_and_keeps_its_earlier_rules_with_one() {
        let template = Template::named("builtin/nomad-client").unwrap();
        assert!(!template.needs_name());
        for (resource, access, wanted) in [
            (Resource::Agent("other"), Access::Read, [true, false]),
            (Resource::Agent("n1"), Access::Read, [true, true]),
            (Resource::Node("other"), Access::Read, [true, false]),
            (Resource::Node("n1"), Access::Write, [false, true]),
            (Resource::Key("a"), Access::Read, [true, false]),
            (Resource::Key("a"), Access::Write, [false, false]),
            (Resource::Service("web"), Access::Write, [true, true]),
        ] {
            let allows = |name| {
                Permissions::of([&template.rules_for(name)], DefaultPolicy::Deny).allows(resource, access)
            };
            assert_eq!(["", "n1"].map(allows), wanted, "{resource:?} {access:?}");
        }
    }

    #[test]
    fn template_grants_its_rules_for_names_with_special_characters() {
        for name in ["web", "a\" { policy = \"write\" } key_prefix \"", "${x"] {
            let permissions = Permissions::of([&SERVICE.rules_for(name)], DefaultPolicy::Deny);
            assert!(permissions.allows(Resource::Service(name), Access::Write));
            assert!(permissions.allows(Resource::Service(&format!("{name}-sidecar-proxy")), Access::Write));
            assert!(!permissions.allows(Resource::Service("db"), Access::Write));
            assert!(permissions.allows(Resource::Node("any"), Access::Read));
            assert!(!permissions.allows(Resource::Key("any"), Access::Read));
        }
        assert!(NODE.text_for("n1").starts_with("\nnode \"n1\" {"));
        assert_eq!(Template::named("builtin/node"), Some(NODE));
        assert!(TEMPLATES.iter().all(|template| template.rules_for("x") != Rules::closed()));
    }
}
