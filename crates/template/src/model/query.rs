//! Parses the query strings that templates pass to catalog and KV functions, such as
//! `v1.web?ns=a@dc2~_agent|passing,warning`.

use super::Scope;

/// A parsed query string. Each part has its own delimiter, and their order is fixed.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Query {
    /// `tag.`, before the service name.
    pub(super) tag: String,
    pub(super) name: String,
    pub(super) scope: Scope,
    /// `~node`.
    pub(super) near: String,
    /// `|state,state`.
    pub(super) filter: String,
}

/// The query syntax of a function, which determines the parts that it accepts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Form {
    /// For `service`: all parts.
    Service,
    /// For `node`: a name and a datacenter.
    Node,
    /// For `nodes`: a scope and `~near`.
    Nodes,
    /// For `services`: only a scope.
    Services,
    /// For `key`, `ls` and `tree`: a scope and a path, which may contain any character except `@` and `?`.
    Path,
}

fn is_word(character: char, more: &str) -> bool {
    character.is_ascii_alphanumeric() || character == '_' || more.contains(character)
}

/// Removes and returns the suffix of `rest` after the delimiter `sign`, if it consists only of word
/// characters and those in `more`.
fn cut<'a>(rest: &mut &'a str, sign: char, more: &str) -> &'a str {
    match rest.rsplit_once(sign) {
        Some((before, part)) if !part.is_empty() && part.chars().all(|one| is_word(one, more)) => {
            *rest = before;
            part
        }
        _ => "",
    }
}

impl Form {
    /// Whether the query syntax reads all of `name` as a name.
    pub(super) fn is_plain(self, name: &str) -> bool {
        match self {
            Self::Service => name.chars().all(|one| is_word(one, "-")),
            Self::Node => name.chars().all(|one| is_word(one, ".-")),
            Self::Path => !name.contains(['@', '?']),
            Self::Nodes | Self::Services => name.is_empty(),
        }
    }
}

impl Query {
    /// The health states that the filter names.
    pub(super) fn states(&self) -> impl Iterator<Item = &str> {
        self.filter.split(',').filter(|state| !state.is_empty())
    }

    /// The first word of the filter that is not a health state.
    pub(super) fn unknown_state(&self) -> Option<&str> {
        self.states().find(|state| !["any", "passing", "warning", "critical", "maintenance"].contains(state))
    }

    /// Parses a query string. Returns `None` if it does not match `form`.
    pub(super) fn parse(text: &str, form: Form) -> Option<Self> {
        let mut rest = text;
        let mut query = Self::default();
        if form == Form::Service {
            cut(&mut rest, '|', ",").clone_into(&mut query.filter);
        }
        if matches!(form, Form::Service | Form::Nodes) {
            cut(&mut rest, '~', ".-").clone_into(&mut query.near);
        }
        cut(&mut rest, '@', ".-").clone_into(&mut query.scope.datacenter);
        if form != Form::Node {
            query.scope.read(cut(&mut rest, '?', "-=&"))?;
        }
        match form {
            Form::Nodes | Form::Services if !rest.is_empty() => return None,
            Form::Nodes | Form::Services => {}
            Form::Node => rest.clone_into(&mut query.name),
            Form::Path => {
                // Strip a leading slash, unless it is the whole path.
                let path = rest.strip_prefix('/').filter(|path| !path.is_empty()).unwrap_or(rest);
                path.clone_into(&mut query.name);
            }
            Form::Service => {
                let (tag, name) = rest.rsplit_once('.').unwrap_or(("", rest));
                tag.clone_into(&mut query.tag);
                name.clone_into(&mut query.name);
                if rest.contains('.') && tag.is_empty() {
                    return None;
                }
            }
        }
        let lacks_name = query.name.is_empty() && !matches!(form, Form::Nodes | Form::Services);
        let tag_is_fine = query.tag.chars().all(|one| is_word(one, "=:.-"));
        (!lacks_name && tag_is_fine && form.is_plain(&query.name)).then_some(query)
    }
}

impl Scope {
    /// Parses parameters such as `ns=a&partition=b`. Returns `None` for an unknown parameter.
    fn read(&mut self, query: &str) -> Option<()> {
        for part in query.split('&').filter(|part| !part.is_empty()) {
            let (name, value) = part.split_once('=').unwrap_or((part, ""));
            let field = match name {
                "ns" => &mut self.namespace,
                "partition" => &mut self.partition,
                "peer" => &mut self.peer,
                "sg" | "sameness-group" => &mut self.sameness_group,
                _ => return None,
            };
            value.clone_into(field);
        }
        Some(())
    }
}

#[cfg(test)]
mod tests {
    use super::{Form, Query};

    fn parts(text: &str, form: Form) -> Option<String> {
        let query = Query::parse(text, form)?;
        let Query { tag, name, scope, near, filter } = query;
        Some(format!("{tag} {name} {scope} {near} {filter}"))
    }

    #[test]
    fn parses_query_parts_in_a_fixed_order() {
        for (text, form, want) in [
            ("web", Form::Service, " web   "),
            ("v1.web", Form::Service, "v1 web   "),
            ("a:b=c.d-e.db@dc1~_agent|any", Form::Service, "a:b=c.d-e db @dc1 _agent any"),
            ("web?ns=a&peer=b@dc2|passing,warning", Form::Service, " web ?ns=a&peer=b@dc2  passing,warning"),
            ("@dc1~_agent", Form::Nodes, "  @dc1 _agent "),
            ("", Form::Services, "    "),
            ("@dc1", Form::Services, "  @dc1  "),
            ("web-1.example.com@dc1", Form::Node, " web-1.example.com @dc1  "),
            ("/a/b c|d~e@dc1", Form::Path, " a/b c|d~e @dc1  "),
            ("naïve/ü x", Form::Path, " naïve/ü x   "),
        ] {
            assert_eq!(parts(text, form).as_deref(), Some(want), "{text}");
        }
        for (text, form) in [
            ("a b", Form::Service),
            ("", Form::Service),
            (".web", Form::Service),
            ("web@", Form::Service),
            ("web?colour=red", Form::Service),
            ("web", Form::Nodes),
            ("web|any", Form::Services),
            ("a b", Form::Node),
            ("a@b@c", Form::Path),
            ("a?b", Form::Path),
        ] {
            assert_eq!(parts(text, form), None, "{text}");
        }
    }
}
