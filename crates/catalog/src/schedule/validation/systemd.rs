//! The settings for which systemd refuses to load a unit. Lines that it only ignores are in `warnings.rs`.

use std::net::SocketAddr;

use corediscover_base::unit_file::{UnitOption, command_words};

use super::{Options, UnitError, is_yes, refuse};
use crate::schedule::services::COMMAND_PREFIXES;

const COMMANDS: [&str; 7] =
    ["ExecCondition", "ExecStartPre", "ExecStart", "ExecStartPost", "ExecReload", "ExecStop", "ExecStopPost"];
/// The letters that may follow `%` in systemd 257 (systemd.unit(5)).
const SPECIFIERS: &str = "aAbBcCdDEfgGhHiIjJlLmMnNopPqrRsStTuUvVwWyY";
/// For each type: its section, the prefixes of which one option must have one, and an example.
const REQUIRED: [(&str, &str, &[&str], &str); 4] = [
    ("timer", "Timer", &["On"], "OnCalendar"),
    ("socket", "Socket", &["Listen"], "ListenStream"),
    ("path", "Path", &["Path", "DirectoryNotEmpty"], "PathChanged"),
    ("mount", "Mount", &["What"], "What"),
];

pub(super) fn check(name: &str, kind: &str, options: &Options) -> Result<(), UnitError> {
    if kind == "service" {
        check_service(options)?;
    }
    if let Some((_, section, prefixes, example)) = REQUIRED.iter().find(|(known, ..)| *known == kind)
        && !options
            .section(section)
            .any(|(_, option)| prefixes.iter().any(|prefix| option.key.starts_with(prefix)))
    {
        return refuse(
            options.section(section).next(),
            format!("[{section}] needs an option such as {example}="),
        );
    }
    for entry @ (_, option) in &options.0 {
        if !option.section.starts_with("X-")
            && !option.value.is_empty()
            && let Some(reason) = value_error(name, option)
        {
            return refuse(Some(entry), reason);
        }
    }
    Ok(())
}

/// The conditions of systemd.service(5).
fn check_service(options: &Options) -> Result<(), UnitError> {
    let starts = options.all("Service", "ExecStart");
    let has = |section, key| !options.all(section, key).is_empty();
    let is_oneshot =
        options.service_has("Type", &["oneshot"]).is_some() || (starts.is_empty() && !has("Service", "Type"));
    let remains =
        options.all("Service", "RemainAfterExit").pop().is_some_and(|(_, option)| is_yes(&option.value));
    let needs_no_start =
        is_oneshot && (has("Unit", "SuccessAction") || (remains && has("Service", "ExecStop")));
    if starts.is_empty() && !needs_no_start {
        return refuse(
            options.section("Service").next(),
            "[Service] has no ExecStart=: add the command to run",
        );
    }
    if let Some(entry) = options.second_command("ExecStart").filter(|_| !is_oneshot) {
        return refuse(Some(entry), "only Type=oneshot allows a second ExecStart=: use ExecStartPre=");
    }
    if let Some(entry) = options.service_has("Restart", &["always", "on-success"]).filter(|_| is_oneshot) {
        return refuse(Some(entry), "Type=oneshot does not allow this value of Restart=: use on-failure");
    }
    if let Some(entry) = options.service_has("Type", &["dbus"]).filter(|_| !has("Service", "BusName")) {
        return refuse(Some(entry), "Type=dbus needs BusName=");
    }
    Ok(())
}

fn value_error(name: &str, UnitOption { section, key, value }: &UnitOption) -> Option<String> {
    let is_path = value.starts_with(['/', '%']) && !value.split('/').any(|part| part == "..");
    let is_address = || {
        value.starts_with(['/', '@'])
            || value.starts_with("vsock")
            || value.parse::<u16>().is_ok()
            || value.parse::<SocketAddr>().is_ok()
    };
    let needed = match key.as_str() {
        key if COMMANDS.contains(&key) => return command_error(value),
        "WorkingDirectory" if value == "~" || value.starts_with('-') => return None,
        key if !is_path
            && (["WorkingDirectory", "RootDirectory", "Where"].contains(&key)
                || (section == "Path" && key.starts_with("Path"))) =>
        {
            "an absolute path, without quotes or `..`"
        }
        _ if value.contains('%') => return None,
        "User" | "Group" if value.contains(':') => "a single name: set User= and Group= separately",
        "ListenStream" | "ListenDatagram" if !is_address() => "a port, an IP address with a port, or a path",
        "Where" => {
            let wanted = format!("{}.{}", escaped_path(value), section.to_lowercase());
            return (wanted != name)
                .then(|| format!("systemd requires the name {wanted} for a unit with this path"));
        }
        _ => return None,
    };
    Some(format!("{key}= needs {needed}"))
}

/// The result of `systemd-escape --path`.
fn escaped_path(path: &str) -> String {
    let parts: Vec<&str> = path.split('/').filter(|part| !["", "."].contains(part)).collect();
    let escape = |(at, byte): (usize, u8)| match byte {
        b'/' => "-".to_owned(),
        _ if byte.is_ascii_alphanumeric() || b":_".contains(&byte) || (byte == b'.' && at > 0) => {
            char::from(byte).to_string()
        }
        _ => format!("\\x{byte:02x}"),
    };
    if parts.is_empty() { "-".to_owned() } else { parts.join("/").bytes().enumerate().map(escape).collect() }
}

/// Replaces the quoted and escaped parts of a command with `_`. The error is a quote that is never closed.
pub(super) fn unquoted(line: &str) -> Result<String, char> {
    let (mut bare, mut quote, mut characters) = (String::new(), None, line.chars());
    while let Some(character) = characters.next() {
        match (character, quote) {
            ('\\', _) => drop(characters.next()),
            ('"' | '\'', None) => quote = Some(character),
            (_, Some(open)) => quote = quote.filter(|_| open != character),
            (_, None) => {
                bare.push(character);
                continue;
            }
        }
        bare.push('_');
    }
    quote.map_or(Ok(bare), Err)
}

fn command_error(line: &str) -> Option<String> {
    let mut letters =
        line.split("%%").flat_map(|part| part.split('%').skip(1)).filter_map(|rest| rest.chars().next());
    if let Some(letter) =
        letters.find(|letter| letter.is_ascii_alphanumeric() && !SPECIFIERS.contains(*letter))
    {
        return Some(format!("systemd has no specifier %{letter}: write %% for a percent sign"));
    }
    if let Err(quote) = unquoted(line) {
        return Some(format!("the command has an opening {quote} without a closing one"));
    }
    let words = command_words(line);
    let first = words.first()?;
    if first.starts_with('@') && words.len() == 1 {
        return Some("after `@`, the program needs its name as a further argument".to_owned());
    }
    let program = first.trim_start_matches(COMMAND_PREFIXES);
    let is_relative = program.contains('/') && !program.starts_with(['/', '%']);
    (is_relative || program.is_empty() || program.ends_with('/'))
        .then(|| format!("`{first}` is not the absolute path of a program: write it like /usr/bin/docker"))
}
