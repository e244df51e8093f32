//! Parses `AttachFile=` and `AttachLogin=`.

use std::path::Path;

use corediscover_base::unit_file::{self, resolve_specifiers, unit_options, words};
use corediscover_catalog::schedule::attachments::{
    DIGEST_KEY, FILE_KEY, LOGIN_KEY, LOGINS_MAX, check_file_name,
};
use corediscover_catalog::schedule::validation::{Options, UnitError};

const FILE_SYNTAX: &str = "write AttachFile=PATH [name=NAME] [mode=0400] [owner=UID[:GID]], with one path on each \
                           line, and double quotes around a path with spaces";

/// The files and logins that a unit's text requests, each with its line number.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Declarations {
    pub files: Vec<(usize, FileDeclaration)>,
    pub logins: Vec<(usize, String)>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FileDeclaration {
    pub path: String,
    pub name: String,
    /// Without a mode, the local file decides whether the attached one is executable.
    pub mode: Option<u32>,
    pub owner: u32,
    pub group: u32,
}

impl Declarations {
    pub fn parse(name: &str, text: &str) -> Result<Self, UnitError> {
        let options = Options(unit_file::parse(text, |_, _| {}));
        let files = parse_all(&options, name, FILE_KEY, parse_file)?;
        let logins = parse_all(&options, name, LOGIN_KEY, parse_login)?;
        if let Some((line, _)) = logins.get(LOGINS_MAX) {
            let reason =
                format!("a unit is limited to {LOGINS_MAX} logins: remove those that it does not use");
            return Err(UnitError { line: Some(*line), reason });
        }
        Ok(Self { files, logins })
    }
}

/// The first key in the text that needs the scheduler to deliver attachments.
pub fn first_key(text: &str) -> Option<String> {
    let options = unit_options(text).into_iter().filter(|option| option.section == "X-Fleet");
    options.map(|option| option.key).find(|key| [FILE_KEY, LOGIN_KEY, DIGEST_KEY].contains(&key.as_str()))
}

fn parse_all<T>(
    options: &Options,
    name: &str,
    key: &str,
    parse: fn(&[String]) -> Result<T, String>,
) -> Result<Vec<(usize, T)>, UnitError> {
    let entries = options.0.iter().filter(|(_, option)| option.section == "X-Fleet" && option.key == key);
    entries
        .map(|(position, option)| {
            let error = |reason| UnitError { line: Some(position.line), reason };
            if option.value.matches('"').count() % 2 == 1 {
                return Err(error(format!("{key}= has an unclosed quote: add the second one")));
            }
            Ok((position.line, parse(&words(&resolve_specifiers(name, &option.value))).map_err(error)?))
        })
        .collect()
}

fn parse_file(words: &[String]) -> Result<FileDeclaration, String> {
    let (path, settings) =
        words.split_first().ok_or_else(|| format!("the path is missing: {FILE_SYNTAX}"))?;
    let (mut name, mut mode, mut ids) = (None, None, None);
    for setting in settings {
        let is_repeated = match setting.split_once('=') {
            Some(("name", value)) => name.replace(value).is_some(),
            Some(("mode", value)) => mode.replace(parse_mode(value)?).is_some(),
            Some(("owner", value)) => ids.replace(parse_owner(value)?).is_some(),
            _ => return Err(format!("{setting:?} is not a setting: {FILE_SYNTAX}")),
        };
        if is_repeated {
            return Err(format!("{setting:?} repeats a setting: remove one of the two"));
        }
    }
    let name = name
        .or_else(|| Path::new(path).file_name()?.to_str())
        .ok_or_else(|| format!("{path:?} does not end in a name: add name=NAME"))?;
    check_file_name(name)?;
    let (owner, group) = ids.unwrap_or_default();
    Ok(FileDeclaration { path: path.clone(), name: name.to_owned(), mode, owner, group })
}

fn parse_mode(value: &str) -> Result<u32, String> {
    let mode = u32::from_str_radix(value, 8).ok().filter(|mode| *mode <= 0o777);
    mode.ok_or_else(|| format!("{value:?} is not a mode: use an octal number up to 0777, such as mode=0400"))
}

fn parse_owner(value: &str) -> Result<(u32, u32), String> {
    let (owner, group) = value.split_once(':').unwrap_or((value, "0"));
    // For chown, the highest number means that the owner stays the same.
    let id = |text: &str| text.parse().ok().filter(|id| *id != u32::MAX);
    id(owner).zip(id(group)).ok_or_else(|| {
        format!(
            "{value:?} is not a numeric owner: use the ids of the user in the image, such as owner=999:999"
        )
    })
}

fn parse_login(words: &[String]) -> Result<String, String> {
    let is_address =
        |word: &str| word.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"._-:/[]".contains(&byte));
    match words {
        [registry] if is_address(registry) => Ok(registry.clone()),
        // The value is not repeated, because it may contain a password.
        _ => Err(format!(
            "{LOGIN_KEY}= needs one registry, without a user or password: write {LOGIN_KEY}=registry.example.com"
        )),
    }
}
