//! Parses the mounts in a command line of Docker or Podman.

use std::path::Path;

use corediscover_base::unit_file::command_words;

/// Paths that containers mount to use the machine itself, or that do not survive a reboot. Attached files are in `/run`.
const NOT_DATA: &str = "/dev /proc /sys /run /var/run /tmp %t %d /lib/modules /etc/localtime /etc/timezone \
    ${CREDENTIALS_DIRECTORY} ${RUNTIME_DIRECTORY}";

#[derive(Clone, Copy)]
pub(super) enum Origin<'a> {
    /// The name of a volume, or a path.
    Named(&'a str),
    /// The container in `--volumes-from`.
    Container(&'a str),
    Anonymous,
}

pub(super) struct Mount<'a> {
    pub(super) origin: Origin<'a>,
    pub(super) is_writable: bool,
}

pub(super) fn is_data(source: &str) -> bool {
    let path = Path::new(source);
    let is_socket =
        source.contains('/') && path.extension().is_some_and(|end| end == "sock" || end == "socket");
    !is_socket && !NOT_DATA.split(' ').any(|other| path.starts_with(other))
}

/// The words of a command, from the first one that mentions an engine.
pub(super) fn engine_words(words: Vec<String>) -> Vec<String> {
    let names_engine =
        |word: &str| ["docker", "podman"].iter().any(|engine| word.to_lowercase().contains(engine));
    // Splitting again finds the command in `sh -c '…'`.
    let split = |word: String| if names_engine(&word) { command_words(&word) } else { vec![word] };
    words.into_iter().flat_map(split).skip_while(|word| !names_engine(word)).collect()
}

/// The mounts that can hold data on the machine.
pub(super) fn mounts(words: &[String]) -> Vec<Mount<'_>> {
    let mut found = Vec::new();
    for (at, word) in words.iter().enumerate() {
        let next = words.get(at + 1).map_or("", String::as_str);
        // `-v` can follow switches, as in `-itv`, and can have its value attached.
        let short = word
            .strip_prefix('-')
            .and_then(|rest| rest.trim_start_matches(['d', 'i', 't', 'P']).strip_prefix('v'));
        found.extend(match (short, word.split_once('=').unwrap_or((word, next))) {
            (Some(""), _) => of_volume(next),
            (Some(value), _) | (_, ("--volume", value)) => of_volume(value.trim_start_matches('=')),
            (_, ("--mount", value)) => of_mount(value),
            (_, ("--volumes-from", value)) => {
                Some(Mount { origin: Origin::Container(value), is_writable: !value.ends_with(":ro") })
            }
            _ => None,
        });
    }
    found.retain(|mount| !matches!(mount.origin, Origin::Named(source) if !is_data(source)));
    found
}

/// Parses `[SOURCE:]TARGET[:OPTIONS]`.
fn of_volume(value: &str) -> Option<Mount<'_>> {
    let (source, rest) = value.split_once(':').unwrap_or((value, ""));
    let origin = if rest.starts_with(['/', '$', '%']) || (rest.is_empty() && source.starts_with('$')) {
        Origin::Named(source)
    } else {
        source.starts_with('/').then_some(Origin::Anonymous)?
    };
    Some(Mount { origin, is_writable: !rest.split([':', ',']).any(|option| option == "ro") })
}

/// Parses the value of `--mount`, unless its storage is remote or temporary.
fn of_mount(value: &str) -> Option<Mount<'_>> {
    let origin = if value.starts_with('$') { Origin::Named(value) } else { Origin::Anonymous };
    let mut mount = Mount { origin, is_writable: true };
    for field in value.split(',') {
        match field.split_once('=').unwrap_or((field, "true")) {
            ("source" | "src", name) => mount.origin = Origin::Named(name),
            ("readonly" | "ro", "true" | "1") => mount.is_writable = false,
            ("type", "tmpfs" | "image")
            | ("volume-opt", "type=nfs" | "type=nfs4" | "type=cifs" | "type=tmpfs") => return None,
            _ => {}
        }
    }
    Some(mount)
}
