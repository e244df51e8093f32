//! Headers that an operator adds to every response (`http_config.response_headers`).

use std::collections::BTreeMap;

use anyhow::Context as _;
use hyper::header::{ACCESS_CONTROL_ALLOW_ORIGIN, HeaderMap, HeaderName, HeaderValue};

/// The configured headers. They replace response headers of the same name.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ResponseHeaders(Vec<(HeaderName, HeaderValue)>);

impl ResponseHeaders {
    /// Parses the names and values from the configuration.
    ///
    /// # Errors
    /// If a name or value is invalid. The error names the header.
    pub fn new(fields: &BTreeMap<String, String>) -> anyhow::Result<Self> {
        let field = |(name, value): (&String, &String)| {
            let wrong =
                || format!("http_config.response_headers: `{name}: {value}` is not a valid HTTP header");
            let key = HeaderName::from_bytes(name.as_bytes()).with_context(wrong)?;
            anyhow::Ok((key, HeaderValue::from_bytes(value.as_bytes()).with_context(wrong)?))
        };
        fields.iter().map(field).collect::<anyhow::Result<_>>().map(Self)
    }

    /// Whether `Access-Control-Allow-Origin` allows pages of this origin.
    pub(crate) fn allow_origin(&self, origin: &str) -> bool {
        let allowed = self.0.iter().rfind(|(name, _)| name == ACCESS_CONTROL_ALLOW_ORIGIN);
        let allowed = allowed.and_then(|(_, value)| value.to_str().ok()).map(str::trim);
        allowed.is_some_and(|allowed| {
            allowed == "*" || (!origin.is_empty() && allowed.eq_ignore_ascii_case(origin))
        })
    }

    pub(crate) fn add_to(&self, headers: &mut HeaderMap) {
        for (name, value) in &self.0 {
            headers.insert(name, value.clone());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::ResponseHeaders;

    #[test]
    fn error_names_the_invalid_header() {
        let fields =
            |name: &str, value: &str| ResponseHeaders::new(&[(name.to_owned(), value.to_owned())].into());
        assert!(fields("Access-Control-Allow-Origin", "*").is_ok());
        assert!(fields("X-Site", "Zürich").is_ok());
        for (name, value) in [("a b", "x"), ("A", "x\ny")] {
            let error = fields(name, value).unwrap_err().to_string();
            assert!(error.contains(&format!("`{name}: {value}` is not a valid HTTP header")), "{error}");
        }
    }
}
