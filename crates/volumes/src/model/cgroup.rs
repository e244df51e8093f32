//! Finds the files that freeze a container, in both versions of cgroups.

use std::path::{Path, PathBuf};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Version {
    One,
    Two,
}

impl Version {
    /// The file that freezes and thaws a cgroup.
    pub(crate) fn control_file(self) -> &'static str {
        match self {
            Self::One => "freezer.state",
            Self::Two => "cgroup.freeze",
        }
    }

    pub(crate) fn frozen(self) -> &'static str {
        match self {
            Self::One => "FROZEN",
            Self::Two => "1",
        }
    }

    pub(crate) fn thawed(self) -> &'static str {
        match self {
            Self::One => "THAWED",
            Self::Two => "0",
        }
    }

    /// The file that shows whether all processes have stopped.
    pub(crate) fn state_file(self) -> &'static str {
        match self {
            Self::One => "freezer.state",
            Self::Two => "cgroup.events",
        }
    }

    pub(crate) fn is_frozen(self, state: &str) -> bool {
        state.lines().any(|line| line == "FROZEN" && self == Self::One || line == "frozen 1")
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Cgroup {
    pub version: Version,
    pub directory: PathBuf,
}

impl Cgroup {
    /// `memberships` is `/proc/PID/cgroup` of the container's first process, and `mounts` is `/proc/self/mountinfo`.
    pub(crate) fn of_container(id: &str, memberships: &str, mounts: &str) -> Option<Self> {
        [Version::One, Version::Two]
            .into_iter()
            .find_map(|version| Self::in_hierarchy(version, id, memberships, mounts))
    }

    fn in_hierarchy(version: Version, id: &str, memberships: &str, mounts: &str) -> Option<Self> {
        let controller = if version == Version::One { "freezer" } else { "" };
        let path = memberships.lines().find_map(|line| {
            let (controllers, path) = line.split_once(':')?.1.split_once(':')?;
            controllers.split(',').any(|one| one == controller).then_some(Path::new(path))
        })?;
        // A container that runs systemd moves its first process into a cgroup below its own.
        let own = path
            .ancestors()
            .find(|one| one.file_name().is_some_and(|name| name.to_string_lossy().contains(id)))?;
        let directory = mounts.lines().find_map(|line| {
            let (mount, file_system) = line.split_once(" - ")?;
            let is_wanted = match (version, &file_system.split(' ').collect::<Vec<_>>()[..]) {
                (Version::One, ["cgroup", _, options]) => {
                    options.split(',').any(|option| option == "freezer")
                }
                (Version::Two, ["cgroup2", ..]) => true,
                _ => false,
            };
            let mut fields = mount.split(' ').skip(3).filter(|_| is_wanted);
            let (root, point) = (fields.next()?, fields.next()?);
            Some(Path::new(point).join(own.strip_prefix(root).ok()?))
        })?;
        Some(Self { version, directory })
    }
}

#[cfg(test)]
mod tests {
    use super::{Cgroup, Version};

    const UNIFIED: &str = "30 23 0:26 / /sys/fs/cgroup rw shared:4 - cgroup2 cgroup2 rw,nsdelegate\n";

    #[test]
    fn whole_container_is_found_with_version_2() {
        let found = Cgroup::of_container(
            "abc",
            "6:freezer:/\n0::/system.slice/docker-abc.scope/init.scope\n",
            UNIFIED,
        )
        .unwrap();
        assert_eq!(found.version, Version::Two);
        assert_eq!(found.directory.to_str(), Some("/sys/fs/cgroup/system.slice/docker-abc.scope"));
    }

    #[test]
    fn freezer_of_version_1_takes_precedence_and_may_be_mounted_in_part() {
        let mounts =
            format!("{UNIFIED}35 25 0:30 /lxc/m1 /sys/fs/cgroup/freezer rw - cgroup cgroup rw,freezer\n");
        let found =
            Cgroup::of_container("abc", "7:freezer:/lxc/m1/docker/abc\n0::/docker/abc\n", &mounts).unwrap();
        assert_eq!(found.version, Version::One);
        assert_eq!(found.directory.to_str(), Some("/sys/fs/cgroup/freezer/docker/abc"));
    }

    #[test]
    fn cgroup_of_another_process_is_never_frozen() {
        assert_eq!(Cgroup::of_container("abc", "0::/system.slice/ssh.service\n", UNIFIED), None);
    }
}
