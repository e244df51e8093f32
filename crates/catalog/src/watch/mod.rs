//! Watches: the API query that each type repeats, and the data that its handler receives.

mod follower;
mod rows;

pub use self::follower::{Answer, AnswerError, Change, Follower};

/// The parameters of a watch, from the command line or a configuration file. Empty fields are unset.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Parameters {
    /// `key`, `keyprefix`, `services`, `nodes`, `service`, `checks`, `event`, `connect_roots` or `connect_leaf`.
    pub kind: String,
    /// For `key`.
    pub key: String,
    /// For `keyprefix`.
    pub prefix: String,
    /// For `service`, `checks` and `connect_leaf`.
    pub service: String,
    /// For `service`: an instance must have all of these tags.
    pub tags: Vec<String>,
    /// For `service`: whether to include only passing instances.
    pub only_passing: Option<bool>,
    /// For `checks`.
    pub state: String,
    /// For `event`.
    pub name: String,
    /// For `services`, `nodes`, `service` and `checks`: a filter expression, as in `?filter=`.
    pub filter: String,
}

/// An error in the parameters of a watch, in Consul's wording.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum WatchError {
    /// The type is missing.
    #[error("Watch type must be specified")]
    NoType,
    /// There is no such type.
    #[error("Unsupported watch type: {0}")]
    Type(String),
    /// The type needs this parameter.
    #[error("Must specify a single {0} to watch")]
    Missing(&'static str),
    /// A `checks` watch takes either a service or a state, not both.
    #[error("Cannot specify service and state")]
    ServiceAndState,
    /// Parameters that belong to other types.
    #[error("Invalid parameters: [{}]", .0.join(" "))]
    Surplus(Vec<&'static str>),
}

/// The data to watch.
#[derive(Debug, Clone, PartialEq, Eq)]
enum Target {
    Key(String),
    Prefix(String),
    Services,
    Nodes,
    Service {
        name: String,
        tags: Vec<String>,
        only_passing: bool,
    },
    ChecksOfService(String),
    ChecksInState(String),
    /// With an empty name, all events.
    Events(String),
    CaRoots,
    /// The certificate and the key of a service.
    Leaf(String),
}

/// A watch with validated parameters.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Watch {
    target: Target,
    filter: String,
}

/// A `GET` request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Question<'a> {
    /// The path as it appears in the route table; `*` stands for `name`.
    pub route: &'static str,
    /// The value for `*` in `route`, not URL-encoded.
    pub name: &'a str,
    /// The parameters of the query string.
    pub query: Vec<(&'static str, String)>,
}

impl Watch {
    /// Validates the parameters.
    ///
    /// # Errors
    /// Fails if a parameter is missing or belongs to another type.
    pub fn new(mut given: Parameters) -> Result<Self, WatchError> {
        let take = std::mem::take::<String>;
        let needed = |text: &mut String, name| {
            if text.is_empty() { Err(WatchError::Missing(name)) } else { Ok(take(text)) }
        };
        let mut filter = String::new();
        let target = match given.kind.as_str() {
            "" => return Err(WatchError::NoType),
            "key" => Target::Key(needed(&mut given.key, "key")?),
            "keyprefix" => Target::Prefix(needed(&mut given.prefix, "prefix")?),
            "event" => Target::Events(take(&mut given.name)),
            "connect_roots" => Target::CaRoots,
            "connect_leaf" => Target::Leaf(needed(&mut given.service, "service")?),
            kind @ ("services" | "nodes" | "service" | "checks") => {
                filter = take(&mut given.filter);
                match kind {
                    "services" => Target::Services,
                    "nodes" => Target::Nodes,
                    "service" => Target::Service {
                        name: needed(&mut given.service, "service")?,
                        tags: std::mem::take(&mut given.tags),
                        only_passing: given.only_passing.take().unwrap_or(false),
                    },
                    _ if !given.service.is_empty() && !given.state.is_empty() => {
                        return Err(WatchError::ServiceAndState);
                    }
                    _ if !given.service.is_empty() => Target::ChecksOfService(take(&mut given.service)),
                    _ if given.state.is_empty() => Target::ChecksInState("any".to_owned()),
                    _ => Target::ChecksInState(take(&mut given.state)),
                }
            }
            other => return Err(WatchError::Type(other.to_owned())),
        };
        let surplus = given.names();
        if surplus.is_empty() { Ok(Self { target, filter }) } else { Err(WatchError::Surplus(surplus)) }
    }

    /// Returns the request that reads the watched data.
    fn question(&self) -> Question<'_> {
        let mut query = Vec::new();
        let (route, name) = match &self.target {
            Target::Key(key) => ("/v1/kv/*", without_slash(key)),
            Target::Prefix(prefix) => {
                query.push(("recurse", String::new()));
                ("/v1/kv/*", without_slash(prefix))
            }
            Target::Services => ("/v1/catalog/services", ""),
            Target::Nodes => ("/v1/catalog/nodes", ""),
            Target::Service { name, tags, only_passing } => {
                query.extend(tags.iter().map(|tag| ("tag", tag.clone())));
                if *only_passing {
                    query.push(("passing", "1".to_owned()));
                }
                ("/v1/health/service/*", name.as_str())
            }
            Target::ChecksOfService(name) => ("/v1/health/checks/*", name.as_str()),
            Target::ChecksInState(state) => ("/v1/health/state/*", state.as_str()),
            Target::CaRoots => ("/v1/agent/connect/ca/roots", ""),
            Target::Leaf(name) => ("/v1/agent/connect/ca/leaf/*", name.as_str()),
            Target::Events(name) => {
                if !name.is_empty() {
                    query.push(("name", name.clone()));
                }
                ("/v1/event/list", "")
            }
        };
        if !self.filter.is_empty() {
            query.push(("filter", self.filter.clone()));
        }
        Question { route, name, query }
    }
}

/// Strips the leading slash that users often write before a KV key, as Consul's Go client does.
fn without_slash(key: &str) -> &str {
    key.strip_prefix('/').unwrap_or(key)
}

impl Parameters {
    /// Returns the names of the parameters that are set, other than the type.
    fn names(&self) -> Vec<&'static str> {
        let given = [
            ("key", !self.key.is_empty()),
            ("prefix", !self.prefix.is_empty()),
            ("service", !self.service.is_empty()),
            ("tag", !self.tags.is_empty()),
            ("passingonly", self.only_passing.is_some()),
            ("state", !self.state.is_empty()),
            ("name", !self.name.is_empty()),
            ("filter", !self.filter.is_empty()),
        ];
        given.into_iter().filter(|(_, is_given)| *is_given).map(|(name, _)| name).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::{Parameters, Watch};

    /// Parameters as in `type=key key=a`.
    pub(crate) fn parameters(text: &str) -> Parameters {
        let mut given = Parameters::default();
        for (name, value) in text.split_whitespace().filter_map(|pair| pair.split_once('=')) {
            let value = value.to_owned();
            match name {
                "type" => given.kind = value,
                "key" => given.key = value,
                "prefix" => given.prefix = value,
                "service" => given.service = value,
                "tag" => given.tags.push(value),
                "passingonly" => given.only_passing = Some(value == "true"),
                "state" => given.state = value,
                "name" => given.name = value,
                "filter" => given.filter = value,
                other => panic!("{other}"),
            }
        }
        given
    }

    #[test]
    fn each_type_queries_the_right_endpoint() {
        for (text, want) in [
            ("type=key key=a/b", "/v1/kv/* a/b"),
            ("type=key key=/a/b", "/v1/kv/* a/b"),
            ("type=keyprefix prefix=a/", "/v1/kv/* a/ recurse="),
            ("type=keyprefix prefix=/a/", "/v1/kv/* a/ recurse="),
            ("type=services", "/v1/catalog/services "),
            ("type=nodes filter=x", "/v1/catalog/nodes  filter=x"),
            ("type=service service=web", "/v1/health/service/* web"),
            (
                "type=service service=web tag=a tag=b passingonly=true",
                "/v1/health/service/* web tag=a tag=b passing=1",
            ),
            ("type=service service=web passingonly=false", "/v1/health/service/* web"),
            ("type=checks", "/v1/health/state/* any"),
            ("type=checks state=critical", "/v1/health/state/* critical"),
            ("type=checks service=web", "/v1/health/checks/* web"),
            ("type=event", "/v1/event/list "),
            ("type=event name=deploy", "/v1/event/list  name=deploy"),
        ] {
            let watch = Watch::new(parameters(text)).unwrap();
            let question = watch.question();
            let query: String =
                question.query.iter().map(|(name, value)| format!(" {name}={value}")).collect();
            assert_eq!(format!("{} {}{query}", question.route, question.name), want, "{text}");
        }
    }

    #[test]
    fn invalid_parameters_get_consuls_error_messages() {
        for (text, want) in [
            ("", "Watch type must be specified"),
            ("type=bogus", "Unsupported watch type: bogus"),
            ("type=key", "Must specify a single key to watch"),
            ("type=keyprefix", "Must specify a single prefix to watch"),
            ("type=service", "Must specify a single service to watch"),
            ("type=checks state=passing service=consul", "Cannot specify service and state"),
            ("type=key key=a prefix=b", "Invalid parameters: [prefix]"),
            ("type=nodes key=b", "Invalid parameters: [key]"),
            ("type=key key=a state=b filter=c", "Invalid parameters: [state filter]"),
        ] {
            assert_eq!(Watch::new(parameters(text)).unwrap_err().to_string(), want, "{text}");
        }
    }
}
