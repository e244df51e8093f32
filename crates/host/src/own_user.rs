//! Drops root privileges by switching to the user that the systemd unit names. Old versions of systemd need
//! this: `AmbientCapabilities` was added in 229, and without it only root can listen on port 53.

use std::path::Path;

use anyhow::Context as _;
use corediscover_base::installation::USER_VARIABLE;
use rustix::process::{DumpableBehavior, Gid, Uid, geteuid, getgroups, set_dumpable_behavior};
use rustix::thread::{
    CapabilitySet, CapabilitySets, capabilities, set_capabilities, set_keep_capabilities, set_thread_groups,
    set_thread_res_gid, set_thread_res_uid,
};

use super::accounts;
use crate::hint::{WithHint as _, fault};

/// The only capability that is kept, for listening on port 53.
const KEPT: CapabilitySet = CapabilitySet::NET_BIND_SERVICE;
/// The local user database, where the unit creates its user. A static binary cannot use NSS.
const USERS: &str = "/etc/passwd";

/// Changes to the user in `COREDISCOVER_USER`, if root started this process. Only affects the calling thread and threads that it
/// starts afterwards, so it must be called first.
///
/// # Errors
/// If the user does not exist, or this process may not switch to it. The caller must not continue as root.
pub fn become_it() -> anyhow::Result<()> {
    match std::env::var(USER_VARIABLE) {
        Ok(name) if !name.is_empty() && geteuid().is_root() => {
            change_to(&name, Path::new(USERS)).with_context(|| format!("cannot change to the user {name}"))
        }
        _ => Ok(()),
    }
}

fn change_to(name: &str, users: &Path) -> anyhow::Result<()> {
    let text = std::fs::read(users).with_context(|| format!("cannot read {}", users.display()))?;
    let (user, group) = ids(&String::from_utf8_lossy(&text), name).ok_or_else(|| {
        fault(
            format!("{} has no such user", users.display()),
            format!(
                "create it with `useradd --system {name}`, or run as a non-root user without {USER_VARIABLE}"
            ),
        )
    })?;
    change(user, group).hint("a systemd unit needs CAP_SETUID and CAP_SETGID for this")
}

fn change(user: Uid, group: Gid) -> anyhow::Result<()> {
    // Keep the supplementary groups from the unit, such as Docker's.
    let groups: Vec<Gid> = getgroups()?.into_iter().filter(|group| !group.is_root()).collect();
    let kept = capabilities(None)?.permitted & KEPT;
    set_keep_capabilities(true)?;
    set_thread_groups(&groups)?;
    set_thread_res_gid(group, group, group)?;
    set_thread_res_uid(user, user, user)?;
    set_capabilities(
        None,
        CapabilitySets { effective: kept, permitted: kept, inheritable: CapabilitySet::empty() },
    )?;
    set_keep_capabilities(false)?;
    // After a UID change, the process's `/proc` entries are inaccessible, even to itself, until it is made
    // dumpable again.
    Ok(set_dumpable_behavior(DumpableBehavior::Dumpable)?)
}

/// Finds a user's UID and GID in the content of `/etc/passwd`.
fn ids(users: &str, name: &str) -> Option<(Uid, Gid)> {
    let fields = accounts::entry(users, name)?;
    let number = |at: usize| fields.get(at)?.parse::<u32>().ok();
    Some((Uid::from_raw(number(2)?), Gid::from_raw(number(3)?)))
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::MetadataExt as _;

    use rustix::thread::capabilities;

    use super::{KEPT, change_to, ids};
    use crate::files::{MODE_PUBLIC, write_atomic};

    const USERS: &str = "root:x:0:0:root:/root:/bin/sh\ncorediscover:x:998:997::/:/bin/false\nbroken:x\n";

    #[test]
    fn a_user_is_found_by_its_whole_name() {
        assert_eq!(
            ids(USERS, "corediscover").map(|(user, group)| (user.as_raw(), group.as_raw())),
            Some((998, 997))
        );
        assert_eq!(ids(USERS, "core"), None);
        assert_eq!(ids(USERS, "broken"), None);
    }

    #[test]
    fn dropping_root_keeps_only_cap_net_bind_service() {
        let dir = tempfile::tempdir().unwrap();
        let users = dir.path().join("passwd");
        write_atomic(&users, USERS.as_bytes(), MODE_PUBLIC).unwrap();
        let missing = change_to("nobody-here", &users).unwrap_err();
        assert!(format!("{missing:#}").contains("no such user"), "{missing:#}");
        if !rustix::process::geteuid().is_root() {
            return;
        }
        let mine = dir.path().join("mine");
        std::fs::create_dir(&mine).unwrap();
        std::os::unix::fs::chown(dir.path(), Some(998), None).unwrap();
        std::os::unix::fs::chown(&mine, Some(998), None).unwrap();
        // Other tests keep running as root: the change affects only this thread.
        let changed = std::thread::spawn(move || {
            change_to("corediscover", &users).unwrap();
            let file = mine.join("file");
            write_atomic(&file, b"", MODE_PUBLIC).unwrap();
            let found = std::fs::metadata(file).unwrap();
            assert!(std::fs::read("/etc/shadow").is_err(), "root's files are unreadable");
            assert!(change_to("root", &users).is_err(), "root cannot be regained");
            ((found.uid(), found.gid()), capabilities(None).unwrap())
        });
        let (owner, capabilities) = changed.join().unwrap();
        assert_eq!(owner, (998, 997));
        assert_eq!(capabilities.permitted & !KEPT, capabilities.inheritable);
        assert!(capabilities.inheritable.is_empty());
    }
}
