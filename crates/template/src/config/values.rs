//! Parsers for configuration values with a special syntax: signals, waits, commands, patterns and file modes.

use std::str::FromStr as _;
use std::time::Duration;

use corediscover_base::configuration::item::{Converted, Item};
use corediscover_base::duration::parse_positive;
use corediscover_base::glob::is_pattern;
use corediscover_host::handler::Line;
use rustix::process::Signal;

use crate::Wait;

/// The default maximum wait is this multiple of the minimum.
const MAX_FACTOR: u32 = 4;
/// Largest valid file mode, with all permission bits set.
const MODE_MAX: i64 = 0o7777;

/// Parses a signal name such as `SIGHUP`; an empty string and `SIGNULL` mean none.
pub(super) fn signal(item: Item<'_>) -> Converted<Option<Signal>> {
    let text = item.text()?.trim().to_ascii_uppercase();
    if text.is_empty() || is_null_signal(item) {
        return Ok(None);
    }
    let name = if text.starts_with("SIG") { text.clone() } else { format!("SIG{text}") };
    if name == "SIGIOT" {
        return Ok(Some(Signal::ABORT));
    }
    let number = nix::sys::signal::Signal::from_str(&name).ok().map(|signal| signal as i32);
    let signal = number.and_then(Signal::from_named_raw);
    signal.map(Some).ok_or_else(|| format!("{text} is not a signal; use a name such as SIGHUP"))
}

/// Whether the value is `SIGNULL`, which is consul-template's name for sending no signal.
pub(super) fn is_null_signal(item: Item<'_>) -> bool {
    item.text().is_ok_and(|text| matches!(text.trim().to_ascii_uppercase().as_str(), "SIGNULL" | "NULL"))
}

/// Parses `5s`, `5s:10s`, or a block with `min` and `max`.
pub(super) fn wait(item: Item<'_>) -> Converted<Option<Wait>> {
    let (mut is_enabled, mut min, mut max) = (true, None, None);
    if item.single().value.is_object() {
        for (key, item) in item.members()? {
            match key.to_ascii_lowercase().as_str() {
                "enabled" => is_enabled = item.boolean()?,
                "min" => min = Some(item.duration()?),
                "max" => max = Some(item.duration()?),
                other => return Err(format!("invalid config key {other}")),
            }
        }
    } else {
        let text = item.text()?;
        let mut parts =
            text.split(':').map(|part| parse_positive(part.trim()).map_err(|error| error.to_string()));
        min = parts.next().transpose()?;
        max = parts.next().transpose()?;
        if parts.next().is_some() {
            return Err(format!("`{text}` has more than two durations: use MIN:MAX"));
        }
    }
    let min = min.filter(|min| is_enabled && !min.is_zero());
    let Some(min) = min else { return Ok(None) };
    let max = max.filter(|max: &Duration| !max.is_zero()).unwrap_or_else(|| min.saturating_mul(MAX_FACTOR));
    if max < min {
        return Err(format!("the maximum wait ({max:?}) is less than the minimum ({min:?})"));
    }
    Ok(Some(Wait { min, max }))
}

/// Parses a command. A single string is a command line, run in a shell only if necessary. A list of several
/// strings is a program and its arguments.
pub(super) fn line(item: Item<'_>) -> Converted<Option<Line>> {
    let words = item.texts()?;
    Ok(match words.as_slice() {
        [] => None,
        [text] if text.trim().is_empty() => None,
        [text] => Some(Line::script(text)),
        _ => Some(Line::Program(words)),
    })
}

/// Parses glob patterns. As in a shell, `[!a]` is equivalent to `[^a]`.
pub(super) fn patterns(item: Item<'_>) -> Converted<Vec<String>> {
    let patterns = item.texts()?.into_iter().map(|text| {
        let pattern = text.replace("[!", "[^");
        if is_pattern(&pattern) {
            Ok(pattern)
        } else {
            Err(format!("`{text}` is not a valid pattern; use one such as CONSUL_* or [A-C]*"))
        }
    });
    patterns.collect()
}

/// Parses a file mode: a number, or a string of octal digits.
pub(super) fn mode(item: Item<'_>) -> Converted<Option<u32>> {
    let number = match item.single().value.as_str() {
        Some("") => return Ok(None),
        Some(text) => i64::from_str_radix(text.trim(), 8).ok(),
        None => Some(item.number()?),
    };
    let mode = number.filter(|mode| (0..=MODE_MAX).contains(mode)).and_then(|mode| u32::try_from(mode).ok());
    let mode = mode.ok_or("permissions are octal digits such as 0644")?;
    // As in consul-template, 0 means the default mode.
    Ok(Some(mode).filter(|mode| *mode != 0))
}

/// Rejects a mode such as `644`, which lacks the leading zero and is therefore decimal. `line` is the line that it is
/// written on. Deliberate decimal modes, such as JSON's 420 for 0644, do not look like permissions and are accepted.
pub(super) fn check_mode_is_octal(item: Item<'_>, line: &str) -> Converted<()> {
    let Some(number) = item.single().value.as_u64() else { return Ok(()) };
    let Ok(intended @ 0o400..=0o7777) = u32::from_str_radix(&number.to_string(), 8) else { return Ok(()) };
    // Usually, all access includes reading, and the owner has at least as much as the group, and the group as others.
    let classes = [0, 3, 6].map(|shift| (intended >> shift) & 0o7);
    let looks_like_permissions = classes.is_sorted() && classes.iter().all(|class| matches!(class, 0 | 4..));
    let sets_sticky_bit = number & 0o1000 != 0;
    if (looks_like_permissions || sets_sticky_bit) && !line.contains(&format!("0{number:o}")) {
        return Err(format!(
            "{number} is a decimal number, which means mode 0{number:o}; write 0{number}, or \"0{number}\" in JSON"
        ));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use corediscover_base::configuration::item::{Converted, Item};
    use corediscover_base::lines::Lines;
    use corediscover_host::handler::Line;
    use rustix::process::Signal;
    use serde_json::{Value, json};

    use super::{line, mode, patterns, signal, wait};

    fn read<T>(convert: fn(Item<'_>) -> Converted<T>, value: Value) -> Converted<T> {
        convert(Item { value: &value, lines: &Lines::at(1) })
    }

    #[test]
    fn wait_is_a_string_or_a_block() {
        let times = |value| read(wait, value).map(|wait| wait.map(|wait| (wait.min, wait.max)));
        let seconds = |min, max| Ok(Some((Duration::from_secs(min), Duration::from_secs(max))));
        assert_eq!(times(json!("5s:10s")), seconds(5, 10));
        assert_eq!(times(json!("5s")), seconds(5, 20));
        assert_eq!(times(json!({"min": "1s", "max": "2s"})), seconds(1, 2));
        assert_eq!(times(json!([{"enabled": false, "min": "1s"}])), Ok(None));
        assert_eq!(times(json!("0s")), Ok(None));
        for wrong in ["soon", "5s:1s", "5", "1s:2s:3s", ""] {
            times(json!(wrong)).unwrap_err();
        }
    }

    #[test]
    fn parses_signals_modes_commands_and_patterns() {
        for (text, want) in [("SIGHUP", Some(Signal::HUP)), ("usr1", Some(Signal::USR1)), ("", None)] {
            assert_eq!(read(signal, json!(text)), Ok(want));
        }
        assert!(read(signal, json!("SIGNO")).unwrap_err().contains("SIGNO is not a signal"));
        // HCL reads 0640 as an octal number.
        for (value, want) in [(json!(0o640), Some(0o640)), (json!("0640"), Some(0o640)), (json!(0), None)] {
            assert_eq!(read(mode, value), Ok(want));
        }
        assert!(read(mode, json!("rw")).unwrap_err().contains("octal"));
        assert_eq!(read(line, json!("a b")), Ok(Some(Line::script("a b"))));
        assert_eq!(read(line, json!(["a b"])), Ok(Some(Line::script("a b"))));
        let words = vec!["a".to_owned(), "b".to_owned()];
        assert_eq!(read(line, json!(["a", "b"])), Ok(Some(Line::Program(words))));
        assert_eq!(read(line, json!("")), Ok(None));
        assert_eq!(read(patterns, json!(["A*", "[!B]"])), Ok(vec!["A*".to_owned(), "[^B]".to_owned()]));
    }
}
