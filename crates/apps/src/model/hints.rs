//! Adds the flags that selected a project to the commands that a message suggests, so that they work as typed.

use std::borrow::Cow;

use corediscover_base::shell::command_line;

const DEPLOY: &str = "`corediscover deploy";
const APP: &str = "`corediscover app";

/// The flags that the user has passed.
#[derive(Debug, Clone, Default)]
pub struct ProjectFlags {
    /// The value of `-p`.
    pub name: Option<String>,
    /// The words that select the Compose files, their variables and their profiles.
    pub files: Vec<String>,
}

impl ProjectFlags {
    /// Completes each command in backticks that acts on a project.
    pub fn complete<'a>(&self, message: &'a str) -> Cow<'a, str> {
        if self.name.is_none() && self.files.is_empty() {
            return message.into();
        }
        let (mut completed, mut rest) = (String::new(), message);
        while let Some(start) = rest.find("`corediscover ") {
            let end = rest[start + 1..].find('`').map_or(rest.len(), |length| start + 1 + length);
            completed += &rest[..start];
            completed += &self.complete_command(&rest[start..end]);
            rest = &rest[end..];
        }
        (completed + rest).into()
    }

    fn complete_command(&self, command: &str) -> String {
        let split = |prefix: &'static str| {
            let arguments = command.strip_prefix(prefix)?;
            (arguments.is_empty() || arguments.starts_with(' ')).then_some((prefix, arguments))
        };
        let Some((prefix, arguments)) = split(DEPLOY).or_else(|| split(APP)) else {
            return command.to_owned();
        };
        let has_name = arguments.split(' ').any(|word| word == "-p");
        let name = self.name.iter().filter(|_| !has_name).flat_map(|name| ["-p", name]);
        let files = self.files.iter().map(String::as_str);
        // `app` reads the files only to find the name.
        let words: Vec<&str> = match prefix {
            DEPLOY => files.chain(name).collect(),
            _ if has_name || arguments == " list" => Vec::new(),
            _ if self.name.is_some() => name.collect(),
            _ => files.collect(),
        };
        if words.is_empty() {
            command.to_owned()
        } else {
            format!("{prefix} {}{arguments}", command_line(&words))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::ProjectFlags;

    const MESSAGE: &str = "`corediscover deploy` or `corediscover app rollback`, not `corediscover app list`, \
                           `corediscover app -p other ps` or `corediscover fleet doctor`";
    const UNCHANGED_PART: &str =
        "not `corediscover app list`, `corediscover app -p other ps` or `corediscover fleet doctor`";

    #[test]
    fn suggested_commands_get_the_flags_that_they_need() {
        let files = vec!["-f".to_owned(), "my shop.yaml".to_owned()];
        assert_eq!(ProjectFlags::default().complete(MESSAGE), MESSAGE);
        assert_eq!(
            ProjectFlags { name: None, files: files.clone() }.complete(MESSAGE),
            format!(
                "`corediscover deploy -f 'my shop.yaml'` or `corediscover app -f 'my shop.yaml' rollback`, {UNCHANGED_PART}"
            )
        );
        assert_eq!(
            ProjectFlags { name: Some("shop".to_owned()), files }.complete(MESSAGE),
            format!(
                "`corediscover deploy -f 'my shop.yaml' -p shop` or `corediscover app -p shop rollback`, {UNCHANGED_PART}"
            )
        );
    }
}
