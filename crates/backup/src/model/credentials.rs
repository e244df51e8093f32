//! Parses a file with S3 credentials: an environment file, or AWS's `credentials` file.

use std::collections::BTreeMap;

use corediscover_base::secret::Secret;
use corediscover_base::text::is_wrong_quote;

pub const KEY_ID: &str = "AWS_ACCESS_KEY_ID";
pub const SECRET_KEY: &str = "AWS_SECRET_ACCESS_KEY";
pub const SESSION_TOKEN: &str = "AWS_SESSION_TOKEN";
const DEFAULT_PROFILE: &str = "default";

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Credentials {
    pub key_id: String,
    pub secret_key: Secret,
}

impl Credentials {
    /// Takes the credentials from variables. Errors never quote a value.
    pub fn from_variables(variable: impl Fn(&str) -> Option<String>) -> Result<Self, String> {
        let get = |name| variable(name).filter(|value| !value.is_empty()).ok_or(format!("{name} is not set"));
        if get(SESSION_TOKEN).is_ok() {
            return Err(format!(
                "{SESSION_TOKEN} is set, so these credentials will expire: create a permanent access key"
            ));
        }
        Ok(Self { key_id: get(KEY_ID)?, secret_key: get(SECRET_KEY)?.into() })
    }

    /// Reads the only profile of a file, or else the profile `default`.
    pub fn parse(text: &str) -> Result<Self, String> {
        let mut profiles: BTreeMap<&str, BTreeMap<String, String>> = BTreeMap::new();
        let mut profile = DEFAULT_PROFILE;
        let text = text.replace("\r\n", "\n");
        for (number, line) in (1..).zip(text.split(['\n', '\r'])) {
            let line = line.split(" #").next().unwrap_or_default().trim();
            if line.is_empty() || line.starts_with(['#', ';']) {
                continue;
            }
            if let Some(name) = line.strip_prefix('[').and_then(|rest| rest.strip_suffix(']')) {
                profile = name.trim();
                continue;
            }
            let (name, value) =
                line.split_once('=').ok_or(format!("line {number} does not have the form NAME=VALUE"))?;
            let name = name.trim_start_matches("export").trim().to_ascii_uppercase();
            let value = value
                .trim()
                .trim_matches(|character| matches!(character, '"' | '\'') || is_wrong_quote(character));
            if profiles
                .entry(profile)
                .or_default()
                .insert(name, value.to_owned())
                .is_some_and(|old| old != value)
            {
                return Err(format!("line {number} sets a variable for the second time"));
            }
        }
        if profiles.len() > 1 && !profiles.contains_key(DEFAULT_PROFILE) {
            return Err("the file has several profiles, and none is named `default`".to_owned());
        }
        let variables = profiles.get(DEFAULT_PROFILE).or_else(|| profiles.values().next());
        Self::from_variables(|name| variables?.get(name).cloned())
    }
}

#[cfg(test)]
mod tests {
    use super::Credentials;

    #[test]
    fn reads_environment_files_and_profiles() {
        for text in [
            "AWS_ACCESS_KEY_ID=id\nAWS_SECRET_ACCESS_KEY=a/b+c=",
            "# backups\r\nexport AWS_ACCESS_KEY_ID='id' # ours\r\nexport AWS_SECRET_ACCESS_KEY=“a/b+c=”\r\n",
            "[a]\naws_access_key_id = x\n[default]\naws_access_key_id = id\naws_secret_access_key = a/b+c=\n",
        ] {
            let expected = Credentials { key_id: "id".to_owned(), secret_key: "a/b+c=".into() };
            assert_eq!(Credentials::parse(text), Ok(expected), "{text}");
        }
    }

    #[test]
    fn errors_name_the_cause_and_quote_no_value() {
        for (text, cause) in [
            ("id:hunter2", "line 1"),
            ("AWS_ACCESS_KEY_ID=hunter2", "AWS_SECRET_ACCESS_KEY is not set"),
            ("AWS_SESSION_TOKEN=hunter2", "will expire"),
            ("[a]\nx=hunter2\n[b]\nx=2", "several profiles"),
        ] {
            let error = Credentials::parse(text).unwrap_err();
            assert!(error.contains(cause) && !error.contains("hunter2"), "{error}");
        }
    }
}
