//! Finds the data that a unit keeps on its machine, as far as the unit's text shows it.

use corediscover_base::unit_file::{command_words, resolve_specifiers, unit_options};
use corediscover_catalog::schedule::requirements::{HOSTNAME_KEY, Requirements};

/// Paths that containers mount to use the machine itself, or that do not survive a reboot.
const NOT_DATA: [&str; 10] = [
    "/dev",
    "/proc",
    "/sys",
    "/run",
    "/var/run",
    "/tmp",
    "%t",
    "/lib/modules",
    "/etc/localtime",
    "/etc/timezone",
];

/// The volumes and directories that the unit would leave behind in a move. There are none if the unit cannot move,
/// or if its author has decided the matter with `Pinned=true` or `Pinned=false`.
pub fn unprotected(name: &str, text: &str) -> Vec<String> {
    let rules = Requirements::read(name, text).unwrap_or_default();
    let names_host = rules.metadata.get(HOSTNAME_KEY).is_some_and(|hosts| hosts.len() == 1);
    if is_decided(text) || names_host || rules.global || rules.machine_id.is_some() {
        return Vec::new();
    }
    local_data(name, text)
}

/// Whether the unit has `Pinned=true` or `Pinned=false`.
pub(super) fn is_decided(text: &str) -> bool {
    unit_options(text).iter().any(|option| option.section == "X-Fleet" && option.key == "Pinned")
}

/// The unit's volumes and directories, regardless of its rules.
pub(super) fn local_data(name: &str, text: &str) -> Vec<String> {
    let mut found = Vec::new();
    for option in unit_options(text).iter().filter(|option| option.section == "Service") {
        let words = command_words(&resolve_specifiers(name, &option.value));
        if option.key == "StateDirectory" {
            found.extend(words.iter().map(|directory| format!("/var/lib/{directory}")));
        } else if option.key.starts_with("ExecStart") {
            found.extend(of_command(words));
        }
    }
    found.sort();
    found.dedup();
    found
}

fn of_command(words: Vec<String>) -> Vec<String> {
    let names_engine =
        |word: &str| ["docker", "podman"].iter().any(|engine| word.to_lowercase().contains(engine));
    // Splitting again finds the command in `sh -c '…'`.
    let split = |word: String| if names_engine(&word) { command_words(&word) } else { vec![word] };
    let words: Vec<String> =
        words.into_iter().flat_map(split).skip_while(|word| !names_engine(word)).collect();
    let mut sources = Vec::new();
    for (at, word) in words.iter().enumerate() {
        let next = words.get(at + 1).map_or("", String::as_str);
        // `-v` can follow switches, as in `-itv`, and can have its value attached.
        let short = word
            .strip_prefix('-')
            .and_then(|rest| rest.trim_start_matches(['d', 'i', 't', 'P']).strip_prefix('v'));
        sources.extend(match (short, word.split_once('=').unwrap_or((word, next))) {
            (Some(""), _) => of_volume(next),
            (Some(value), _) | (_, ("--volume", value)) => of_volume(value.trim_start_matches('=')),
            (_, ("--mount", value)) => of_mount(value),
            (_, ("--volumes-from", value)) if !value.ends_with(":ro") => Some(value),
            _ => None,
        });
    }
    let is_data = |source: &&str| {
        let is_below =
            |path| source.strip_prefix(path).is_some_and(|rest| rest.is_empty() || rest.starts_with('/'));
        !NOT_DATA.into_iter().any(is_below)
    };
    sources.into_iter().filter(is_data).map(str::to_owned).collect()
}

/// The source of a writable `SOURCE:TARGET[:OPTIONS]`. An anonymous volume is new for each container anyway.
fn of_volume(value: &str) -> Option<&str> {
    let Some((source, rest)) = value.split_once(':') else { return value.starts_with('$').then_some(value) };
    (rest.starts_with(['/', '$', '%']) && !rest.split([':', ',']).any(|option| option == "ro"))
        .then_some(source)
}

/// The source of a `--mount` that is writable and local.
fn of_mount(value: &str) -> Option<&str> {
    let mut source = None;
    for field in value.split(',') {
        match field.split_once('=').unwrap_or((field, "true")) {
            ("source" | "src", name) => source = Some(name),
            ("readonly" | "ro", "true" | "1")
            | ("type", "tmpfs" | "image")
            | ("volume-opt", "type=nfs" | "type=nfs4" | "type=cifs" | "type=tmpfs") => return None,
            _ => {}
        }
    }
    source
}

#[cfg(test)]
mod tests {
    use super::unprotected;

    #[test]
    fn only_writable_local_data_of_movable_units_is_reported() {
        for (command, wanted) in [
            ("docker run -v dbdata:/data db", "dbdata"),
            ("docker run -itv a:/a -vb:/b -v=c:/c --volume=d:/d:z --volume %p-%i:/e db", "a|b|c|d|db-1"),
            ("/bin/sh -c 'docker volume create a; exec docker run -v a:/a db'", "a"),
            ("podman run -v \"/srv/my data:/a\" -v ${DATA} -v /runner:/b db", "${DATA}|/runner|/srv/my data"),
            ("docker run --mount type=bind,src=/srv,dst=/a,ro=false --volumes-from store db", "/srv|store"),
            ("/bin/db\nStateDirectory=db", "/var/lib/db"),
            ("docker run -v /srv:/a:z,ro -v /var/run/docker.sock:/s -v /a db -v host:80", ""),
            ("docker run --mount src=a,dst=/a,readonly --mount src=b,dst=/b,volume-opt=type=nfs db", ""),
            ("rsync -v host:/a /b", ""),
            ("docker run -v a:/a db\n[X-Fleet]\nPinned=true", ""),
            ("docker run -v a:/a db\n[X-Fleet]\nPinned=false", ""),
            ("docker run -v a:/a db\n[X-Fleet]\nGlobal=true", ""),
        ] {
            let found = unprotected("db@1.service", &format!("[Service]\nExecStart={command}"));
            assert_eq!(found.join("|"), wanted, "{command}");
        }
    }
}
