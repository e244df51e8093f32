//! Sprig functions for paths and URLs.

use corediscover_base::url::find_invalid_escape;

use super::super::super::value::types::MAP;
use super::super::super::value::{Map, Value};
use super::super::url::escape_path;
use super::super::{Function, fixed};
use super::{STRING, text_of};

const ONE: &[super::Type] = &[STRING];

pub(super) const FUNCTIONS: &[Function] = &[
    fixed("sprig_base", ONE, |_, values| Ok(base(&text_of(&values[0]).lossy()).into())),
    fixed("sprig_dir", ONE, |_, values| Ok(directory(&text_of(&values[0]).lossy()).into())),
    fixed("sprig_clean", ONE, |_, values| Ok(clean(&text_of(&values[0]).lossy()).into())),
    fixed("sprig_ext", ONE, |_, values| Ok(extension(&text_of(&values[0]).lossy()).into())),
    fixed("sprig_isAbs", ONE, |_, values| Ok(Value::Bool(text_of(&values[0]).starts_with(b"/")))),
    fixed("sprig_osBase", ONE, |_, values| Ok(base(&text_of(&values[0]).lossy()).into())),
    fixed("sprig_osDir", ONE, |_, values| Ok(directory(&text_of(&values[0]).lossy()).into())),
    fixed("sprig_osClean", ONE, |_, values| Ok(clean(&text_of(&values[0]).lossy()).into())),
    fixed("sprig_osExt", ONE, |_, values| Ok(extension(&text_of(&values[0]).lossy()).into())),
    fixed("sprig_osIsAbs", ONE, |_, values| Ok(Value::Bool(text_of(&values[0]).starts_with(b"/")))),
    fixed("sprig_urlParse", ONE, |_, values| {
        let url = Url::parse(&text_of(&values[0]).lossy())?;
        Ok(Value::Map(Map::of_any(url.parts().map(|(name, value)| (name.into(), value.into())))))
    }),
    fixed("sprig_urlJoin", &[MAP], |_, values| {
        let Value::Map(map) = &values[0] else { return Ok("".into()) };
        let part = |name: &str| match map.get_text(name) {
            None => Ok(String::new()),
            Some(Value::Text(text)) => Ok(text.lossy().into_owned()),
            Some(other) => {
                let found = other.type_name();
                Err(format!("unable to parse {name} key, must be of type string, but {found} found"))
            }
        };
        let url = Url {
            scheme: part("scheme")?,
            userinfo: part("userinfo")?,
            host: part("host")?,
            path: part("path")?,
            query: part("query")?,
            opaque: part("opaque")?,
            fragment: part("fragment")?,
        };
        Ok(url.text().into())
    }),
];

/// Returns the shortest equivalent path, like Go's `path.Clean`.
fn clean(path: &str) -> String {
    let is_absolute = path.starts_with('/');
    let mut parts: Vec<&str> = Vec::new();
    for part in path.split('/') {
        match part {
            "" | "." => {}
            ".." if parts.last().is_some_and(|last| *last != "..") => drop(parts.pop()),
            ".." if is_absolute => {}
            part => parts.push(part),
        }
    }
    match (is_absolute, parts.join("/")) {
        (true, rest) => format!("/{rest}"),
        (false, rest) if rest.is_empty() => ".".to_owned(),
        (false, rest) => rest,
    }
}

fn base(path: &str) -> &str {
    match path.trim_end_matches('/') {
        "" if path.is_empty() => ".",
        "" => "/",
        path => path.rsplit('/').next().unwrap_or(path),
    }
}

fn directory(path: &str) -> String {
    clean(path.rfind('/').map_or("", |slash| &path[..=slash]))
}

fn extension(path: &str) -> &str {
    let name = path.rsplit('/').next().unwrap_or(path);
    name.rfind('.').map_or("", |dot| &name[dot..])
}

#[derive(Debug, Default)]
struct Url {
    scheme: String,
    userinfo: String,
    host: String,
    path: String,
    query: String,
    opaque: String,
    fragment: String,
}

impl Url {
    fn parse(text: &str) -> Result<Self, String> {
        let mut url = Self::default();
        let (rest, fragment) = text.split_once('#').unwrap_or((text, ""));
        url.fragment = decoded(fragment)?;
        let is_scheme = |scheme: &str| {
            scheme.starts_with(|first: char| first.is_ascii_alphabetic())
                && scheme.chars().all(|one| one.is_ascii_alphanumeric() || "+-.".contains(one))
        };
        let (scheme, rest) =
            rest.split_once(':').filter(|(scheme, _)| is_scheme(scheme)).unwrap_or(("", rest));
        url.scheme = scheme.to_ascii_lowercase();
        let (rest, query) = rest.split_once('?').unwrap_or((rest, ""));
        query.clone_into(&mut url.query);
        if !scheme.is_empty() && !rest.starts_with('/') {
            rest.clone_into(&mut url.opaque);
            return Ok(url);
        }
        let Some(rest) = rest.strip_prefix("//") else {
            url.path = decoded(rest)?;
            return Ok(url);
        };
        let (authority, path) = rest.split_at(rest.find('/').unwrap_or(rest.len()));
        let (userinfo, host) = authority.rsplit_once('@').unwrap_or(("", authority));
        userinfo.clone_into(&mut url.userinfo);
        url.host = decoded(host)?;
        url.path = decoded(path)?;
        Ok(url)
    }

    /// Splits the host into host name and port.
    fn address(&self) -> (&str, &str) {
        match self.host.rsplit_once(':') {
            Some((host, port)) if port.bytes().all(|byte| byte.is_ascii_digit()) => {
                (host.trim_matches(['[', ']']), port)
            }
            _ => (self.host.trim_matches(['[', ']']), ""),
        }
    }

    fn parts(&self) -> impl Iterator<Item = (&'static str, &str)> {
        let (hostname, port) = self.address();
        [
            ("scheme", self.scheme.as_str()),
            ("host", &self.host),
            ("hostname", hostname),
            ("port", port),
            ("path", &self.path),
            ("query", &self.query),
            ("opaque", &self.opaque),
            ("fragment", &self.fragment),
            ("userinfo", &self.userinfo),
        ]
        .into_iter()
    }

    fn text(&self) -> String {
        let mut text = String::new();
        if !self.scheme.is_empty() {
            text = format!("{}:", self.scheme);
        }
        if self.opaque.is_empty() {
            if !(self.scheme.is_empty() && self.host.is_empty() && self.userinfo.is_empty()) {
                text.push_str("//");
                if !self.userinfo.is_empty() {
                    text.push_str(&self.userinfo);
                    text.push('@');
                }
                text.push_str(&self.host);
                if !self.path.is_empty() && !self.path.starts_with('/') {
                    text.push('/');
                }
            }
            text.push_str(&escape_path(&self.path));
        } else {
            text.push_str(&self.opaque);
        }
        if !self.query.is_empty() {
            text.push('?');
            text.push_str(&self.query);
        }
        if !self.fragment.is_empty() {
            text.push('#');
            text.push_str(&escape_path(&self.fragment));
        }
        text
    }
}

/// Decodes `%XX` escapes.
fn decoded(text: &str) -> Result<String, String> {
    if let Some(at) = find_invalid_escape(text) {
        let shown: String = text[at..].chars().take(3).collect();
        return Err(format!("unable to parse url: invalid URL escape {shown:?}"));
    }
    Ok(percent_encoding::percent_decode_str(text).decode_utf8_lossy().into_owned())
}
