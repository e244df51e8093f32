//! Finds the data that a unit keeps on its machine, as far as the unit's text shows it.

use corediscover_base::unit_file::{command_words, resolve_specifiers, unit_options};
use corediscover_catalog::schedule::requirements::{HOSTNAME_KEY, Requirements};

use super::mounts::{Mount, Origin, engine_words, mounts};
use super::unit_data::{Store, UnitData};

/// The volumes and directories that the unit would leave behind in a move. There are none if the unit cannot move,
/// or if its author has decided the matter with `Pinned=true` or `Pinned=false`.
pub fn unprotected(name: &str, text: &str) -> Vec<String> {
    if is_decided(text) {
        return Vec::new();
    }
    let rules = Requirements::read(name, text).unwrap_or_default();
    let names_host = rules.metadata.get(HOSTNAME_KEY).is_some_and(|hosts| hosts.len() == 1);
    if names_host || rules.global || rules.machine_id.is_some() {
        return Vec::new();
    }
    local_data(name, text)
}

/// Whether the unit has local data that nothing but its machine's name or id protects. A blank machine can have both.
pub fn has_undecided_data(name: &str, text: &str) -> bool {
    !is_decided(text) && !local_data(name, text).is_empty()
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
    // Only this parser sees the mounts in a variable from `Environment=`.
    if found.is_empty() {
        found.extend(UnitData::read(name, text).stores.into_iter().map(|store| match store {
            Store::Volume { name, .. } | Store::Path(name) => name,
        }));
    }
    found.retain(|source| Store::path(source).is_none_or(|store| !store.is_only_system()));
    found.sort();
    found.dedup();
    found
}

fn of_command(words: Vec<String>) -> Vec<String> {
    let source = |mount: Mount<'_>| match mount.origin {
        Origin::Named(source) | Origin::Container(source) => mount.is_writable.then(|| source.to_owned()),
        // An anonymous volume is new for each container anyway.
        Origin::Anonymous => None,
    };
    mounts(&engine_words(words)).into_iter().filter_map(source).collect()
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
            ("podman run $OPTIONS db\nEnvironment=\"OPTIONS=--rm -v a:/a\"", "a"),
            ("docker run -v /srv:/a:z,ro -v /var/run/docker.sock:/s -v /a db -v host:80", ""),
            ("docker run --mount src=a,dst=/a,readonly --mount src=b,dst=/b,volume-opt=type=nfs db", ""),
            ("docker run -v /srv/db.sock:/s -v /run/corediscover-files/%n/a:/a db", ""),
            ("docker run -v /etc/ssl/certs:/a -v /var/log:/b -v /usr/bin/docker:/c -v /home:/d db", "/home"),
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
