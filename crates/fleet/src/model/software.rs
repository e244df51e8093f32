//! Determines the software that a machine lacks, and how its distribution installs it.

use std::collections::{BTreeMap, BTreeSet};

use super::probe::{self, Report};

/// Shell script that runs as root on a machine and prints its [`System`].
pub(crate) const SCRIPT: &str = probe::script!("software.sh");

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Software {
    Docker,
    Resolver,
    /// The C library's module for a resolver that runs, but that programs do not query.
    ResolverModule,
    HAProxy,
    Iproute2,
    Iptables,
    /// The userspace implementation, for a kernel without WireGuard.
    WireGuard,
    /// Only the backups of volumes need it.
    Restic,
}

impl Software {
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Docker => "Docker",
            Self::Resolver => "systemd-resolved",
            Self::ResolverModule => "libnss-resolve",
            Self::HAProxy => "HAProxy",
            Self::Iproute2 => "iproute2",
            Self::Iptables => "iptables",
            Self::WireGuard => "wireguard-go",
            Self::Restic => "restic",
        }
    }

    /// The distribution's packages, the main one first. They are empty if it has none, and for a program that is part of systemd there.
    fn packages(self, family: Family) -> &'static [&'static str] {
        use Family::{Arch, Debian, Fedora, RedHat, Suse, Unknown};
        match (self, family) {
            (_, Unknown) | (Self::Resolver, Arch) | (Self::Restic, RedHat) => &[],
            (Self::Docker, Debian) => &["docker.io", "ca-certificates"],
            (Self::Docker, Fedora) => &["moby-engine"],
            (Self::Docker, RedHat) => &["docker-ce"],
            (Self::Docker, Suse | Arch) => &["docker"],
            (Self::Resolver, Debian) => &["systemd-resolved", "libnss-resolve"],
            (Self::Resolver, _) => &["systemd-resolved"],
            (Self::ResolverModule, Debian) => &["libnss-resolve"],
            (Self::ResolverModule, _) => &[],
            (Self::HAProxy, _) => &["haproxy"],
            (Self::Iproute2, Fedora | RedHat) => &["iproute"],
            (Self::Iproute2, _) => &["iproute2"],
            (Self::Iptables, Fedora | RedHat) => &["iptables-nft"],
            (Self::Iptables, _) => &["iptables"],
            (Self::WireGuard, _) => &["wireguard-go"],
            (Self::Restic, _) => &["restic"],
        }
    }
}

/// Distributions that share a package manager and the names of their packages.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum Family {
    Debian,
    Fedora,
    RedHat,
    Suse,
    Arch,
    /// Also a system without a package manager.
    #[default]
    Unknown,
}

/// The features that `fleet up` is about to set up on a machine.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Features {
    pub(crate) proxy: bool,
    pub(crate) network: bool,
    /// Whether the machine will run applications, whose containers find each other by name.
    pub(crate) applications: bool,
}

/// The software that a machine lacks for its features.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Missing {
    pub(crate) all: BTreeSet<Software>,
    /// The part without which the machine cannot be set up.
    pub(crate) required: BTreeSet<Software>,
}

/// A machine's distribution, software and open ports.
#[derive(Debug, Clone, Default)]
pub(crate) struct System {
    pub(crate) family: Family,
    /// The software that is ready for use. Podman counts as Docker.
    working: BTreeSet<Software>,
    /// The services that are installed, even if they do not run.
    installed: BTreeSet<Software>,
    pub(crate) has_ufw: bool,
    /// Whether Docker runs as a snap, which has no `docker.service` and cannot read files outside the home directories.
    pub(crate) has_snap_docker: bool,
    /// The TCP ports on which something listens, with the name of the program if it is known.
    pub(crate) listeners: BTreeMap<u16, Option<String>>,
    /// Whether the operator has customised the proxy's unit, which may change its ports.
    pub(crate) has_proxy_drop_in: bool,
}

impl System {
    pub(crate) fn read(output: &str) -> Self {
        let report = Report::parse(output.as_bytes());
        let unfinished = report.text("unfinished");
        let is_finished = |software: &Software| {
            let packages = software.packages(Family::Debian);
            !unfinished.split_whitespace().any(|word| packages.first() == Some(&word))
        };
        let select = |fields: &[(&str, Software)]| {
            let found = fields.iter().filter(|(field, _)| report.has(field));
            found.map(|(_, software)| *software).filter(is_finished).collect()
        };
        Self {
            family: family(&report),
            working: select(&[
                ("engine", Software::Docker),
                ("resolved", Software::Resolver),
                ("uses-resolved", Software::ResolverModule),
                ("haproxy", Software::HAProxy),
                ("iproute2", Software::Iproute2),
                ("iptables", Software::Iptables),
                ("wireguard", Software::WireGuard),
                ("restic", Software::Restic),
            ]),
            installed: select(&[("dockerd", Software::Docker), ("resolved-unit", Software::Resolver)]),
            has_ufw: report.has("ufw"),
            has_snap_docker: report.has("snap-docker"),
            listeners: listeners(&report.text("listeners"), &report.text("listening-programs")),
            has_proxy_drop_in: report.has("proxy-drop-in"),
        }
    }

    pub(crate) fn missing(&self, features: Features) -> Missing {
        let has = |software| self.working.contains(&software);
        let resolver = if has(Software::Resolver) { Software::ResolverModule } else { Software::Resolver };
        let mut required = BTreeSet::new();
        if features.network {
            required.extend([Software::Docker, Software::Iproute2, Software::Iptables, Software::WireGuard]);
        }
        if features.applications {
            required.insert(resolver);
        }
        // Docker can run HAProxy's image instead, which is the only way on a system without packages.
        if features.proxy && !has(Software::Docker) && self.family != Family::Unknown {
            required.insert(Software::HAProxy);
        }
        let mut all = required.clone();
        all.extend([Software::Docker, resolver]);
        all.extend((features.proxy && self.family != Family::Unknown).then_some(Software::HAProxy));
        let has_restic_package = !Software::Restic.packages(self.family).is_empty();
        all.extend((features.applications && has_restic_package).then_some(Software::Restic));
        Missing { all: &all - &self.working, required: &required - &self.working }
    }

    /// The packages that provide the missing software. A service that is only stopped needs none.
    pub(crate) fn packages(&self, missing: &Missing) -> Vec<&'static str> {
        let absent = missing.all.difference(&self.installed);
        absent.flat_map(|software| software.packages(self.family)).copied().collect()
    }

    /// The command with which root provides the missing software; `None` if the package manager is unknown.
    pub(crate) fn command(&self, missing: &Missing) -> Option<String> {
        let install = match self.family {
            Family::Debian => "apt-get update && apt-get install -y",
            Family::Fedora | Family::RedHat => "dnf install -y",
            Family::Suse => "zypper install -y",
            Family::Arch => "pacman -S --needed --noconfirm",
            Family::Unknown if missing.all.is_subset(&self.installed) => "",
            Family::Unknown => return None,
        };
        let packages = self.packages(missing).join(" ");
        let mut steps = Vec::from_iter((!packages.is_empty()).then(|| format!("{install} {packages}")));
        if missing.all.contains(&Software::Docker) {
            steps.push("systemctl enable --now docker".to_owned());
        }
        if missing.all.contains(&Software::Resolver) {
            steps.push("systemctl enable --now systemd-resolved".to_owned());
        }
        let needs_link = missing.all.contains(&Software::ResolverModule) && self.family != Family::Debian;
        if needs_link || missing.all.contains(&Software::Resolver) {
            steps.push("ln -sf ../run/systemd/resolve/stub-resolv.conf /etc/resolv.conf".to_owned());
        }
        let needs_repository = packages.contains("docker-ce");
        let comment = if needs_repository { " # after adding Docker's repository" } else { "" };
        Some(steps.join(" && ") + comment)
    }
}

/// Joins the names of software for a message.
pub(crate) fn names(software: &BTreeSet<Software>) -> String {
    software.iter().map(|software| software.name()).collect::<Vec<_>>().join(", ")
}

fn family(report: &Report<'_>) -> Family {
    let is_fedora = report.text("os-release").lines().any(|line| line == "ID=fedora");
    let with_dnf = if is_fedora { Family::Fedora } else { Family::RedHat };
    let managers =
        [("apt-get", Family::Debian), ("dnf", with_dnf), ("zypper", Family::Suse), ("pacman", Family::Arch)];
    managers
        .into_iter()
        .find(|(manager, _)| report.has(manager))
        .map_or(Family::Unknown, |(_, family)| family)
}

/// Combines the rows of `/proc/net/tcp` with those of `ss`, which a blank machine lacks.
fn listeners(sockets: &str, programs: &str) -> BTreeMap<u16, Option<String>> {
    let port_in = |line: &str, column: usize, radix: u32| {
        u16::from_str_radix(line.split_whitespace().nth(column)?.rsplit_once(':')?.1, radix).ok()
    };
    let program = |port: u16| {
        let line = programs.lines().find(|line| port_in(line, 3, 10) == Some(port))?;
        Some(line.split('"').nth(1)?.to_owned())
    };
    sockets.lines().filter_map(|line| port_in(line, 1, 16)).map(|port| (port, program(port))).collect()
}

#[cfg(test)]
mod tests {
    use super::{Features, System, names};
    use crate::model::probe::output_of;

    const APPLICATIONS: Features = Features { proxy: true, network: true, applications: true };

    fn system(fields: &str) -> System {
        let fields: Vec<_> = fields.split(' ').map(|name| (name, "")).collect();
        System::read(&output_of(&[&[("os-release", "ID=fedora\n")], &fields[..]].concat()))
    }

    #[test]
    fn blank_machine_needs_everything_for_applications_and_nothing_for_discovery() {
        let blank = system("apt-get");
        let missing = blank.missing(APPLICATIONS);
        assert_eq!(
            names(&missing.required),
            "Docker, systemd-resolved, HAProxy, iproute2, iptables, wireguard-go"
        );
        let missing = blank.missing(Features::default());
        assert!(missing.required.is_empty());
        assert_eq!(
            blank.packages(&missing),
            ["docker.io", "ca-certificates", "systemd-resolved", "libnss-resolve"]
        );
    }

    #[test]
    fn installed_services_are_started_and_never_replaced() {
        let stopped = system("apt-get dockerd resolved-unit");
        let missing = stopped.missing(Features::default());
        assert_eq!(names(&missing.all), "Docker, systemd-resolved");
        assert_eq!(stopped.packages(&missing), [""; 0]);
    }

    #[test]
    fn interrupted_installation_is_completed() {
        let unfinished = ("unfinished", "unpacked docker.io\nhalf-configured ca-certificates\n");
        let fields = ["apt-get", "dockerd", "resolved", "uses-resolved"].map(|name| (name, ""));
        let system = System::read(&output_of(&[&fields[..], &[unfinished]].concat()));
        assert_eq!(system.packages(&system.missing(Features::default())), ["docker.io", "ca-certificates"]);
    }

    #[test]
    fn resolver_that_programs_bypass_needs_its_module() {
        let bypassed = system("apt-get engine resolved");
        assert_eq!(bypassed.packages(&bypassed.missing(Features::default())), ["libnss-resolve"]);
    }

    #[test]
    fn other_distributions_get_their_own_command() {
        let command = |manager: &str| {
            let system = system(&format!("{manager} resolved uses-resolved wireguard iptables"));
            system.command(&system.missing(APPLICATIONS))
        };
        let start = "&& systemctl enable --now docker";
        assert_eq!(
            command("dnf").unwrap(),
            format!("dnf install -y moby-engine haproxy iproute restic {start}")
        );
        assert_eq!(
            command("zypper").unwrap(),
            format!("zypper install -y docker haproxy iproute2 restic {start}")
        );
        assert_eq!(command("emerge"), None);
    }

    #[test]
    fn system_without_packages_runs_haproxy_in_docker() {
        let flatcar = system("engine resolved uses-resolved wireguard iptables iproute2");
        assert!(flatcar.missing(APPLICATIONS).all.is_empty());
    }

    #[test]
    fn listeners_have_the_names_of_their_programs() {
        let sockets = "0: 00000000:0050 00000000:0000 0A\n1: 0100007F:01BB 00000000:0000 0A";
        let programs = r#"LISTEN 0 511 0.0.0.0:80 0.0.0.0:* users:(("nginx",pid=7,fd=5))"#;
        let system = System::read(&output_of(&[("listeners", sockets), ("listening-programs", programs)]));
        assert_eq!(Vec::from_iter(system.listeners), [(80, Some("nginx".to_owned())), (443, None)]);
    }
}
