//! Finds files and directories that are world-writable or world-readable but should not be.

use corediscover_base::host_facts::{Entry, Purpose};
use corediscover_base::shell::quote;

use super::{Check, Finding};

pub const NAME: &str = "files";
/// Permission bit: every user may write.
const OTHERS_WRITE: u32 = 0o002;
/// The sticky bit: only a file's owner may remove it from this directory.
const STICKY: u32 = 0o1000;
/// Permission bit: every user may read.
const OTHERS_READ: u32 = 0o004;

/// Checks the entries' permissions. `unread` lists the entries that could not be examined, with the reasons.
pub fn judge(entries: &[Entry], unread: &[String]) -> Check {
    let mut findings = Vec::new();
    for entry in entries {
        let kept = entry.folder && entry.mode & STICKY != 0;
        if entry.mode & OTHERS_WRITE != 0 && !kept {
            let cause = match entry.purpose {
                Purpose::Runs => "the units run it, so every user could run any program as the units' user",
                Purpose::Unit => "units can run programs as root, so every user could become root",
                Purpose::State => "the agent trusts this data, so every user could change the agent's state",
                Purpose::Secret => "if its content is changed, this machine cannot log in to etcd",
            };
            findings.push(Finding::error(
                format!("every user of this machine may write to {}", entry.path),
                format!("its mode is {:04o}; {cause}", entry.mode & 0o7777),
                format!("chmod o-w {}", quote(&entry.path)),
            ));
        }
        if entry.purpose == Purpose::Secret && !entry.folder && entry.mode & OTHERS_READ != 0 {
            findings.push(Finding::error(
                format!("every user of this machine may read {}", entry.path),
                format!(
                    "its mode is {:04o}; with this secret, any user can log in to etcd as this machine",
                    entry.mode & 0o7777
                ),
                format!("chmod o-r {}", quote(&entry.path)),
            ));
        }
    }
    unread.iter().fold(Check::of(NAME, findings), Check::but_not)
}

#[cfg(test)]
mod tests {
    use super::{Entry, Purpose, judge};

    fn entry(path: &str, purpose: Purpose, mode: u32, folder: bool) -> Entry {
        Entry { path: path.to_owned(), purpose, mode, folder }
    }

    #[test]
    fn accepts_files_writable_only_by_their_owner() {
        let entries = [
            entry("/opt/bin/corediscover", Purpose::Runs, 0o100_755, false),
            entry("/tmp", Purpose::Runs, 0o041_777, true),
            entry("/etc/key.pem", Purpose::Secret, 0o100_640, false),
        ];
        assert!(judge(&entries, &[]).is_fine());
    }

    #[test]
    fn world_writable_file_is_an_error_with_mode_and_fix() {
        for purpose in [Purpose::Runs, Purpose::Unit, Purpose::State, Purpose::Secret] {
            let found = judge(&[entry("/a b", purpose, 0o100_602, false)], &[]);
            let [finding] = &found.findings[..] else { panic!("{found:?}") };
            assert!(finding.cause.starts_with("its mode is 0602"), "{finding:?}");
            assert_eq!(finding.fix, "chmod o-w '/a b'");
        }
        assert_eq!(judge(&[entry("/opt/bin", Purpose::Runs, 0o040_777, true)], &[]).findings.len(), 1);
    }

    #[test]
    fn world_readable_secret_is_an_error() {
        let found = judge(&[entry("/k", Purpose::Secret, 0o100_644, false)], &[]);
        assert_eq!(found.findings[0].fix, "chmod o-r /k");
    }

    #[test]
    fn unreadable_entries_are_reported_as_not_checked() {
        assert_eq!(judge(&[], &["/x: denied".to_owned()]).not_checked, ["/x: denied"]);
    }
}
