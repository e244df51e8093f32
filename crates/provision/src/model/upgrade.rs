//! The drop-ins that give the units of release 0.4 the settings of this release. `fleet up` never rewrites a member's
//! units, because the operator may have changed them.

use super::network::NETWORK;
use super::proxy::{HAND_OVER_VARIABLE, PROXY};

pub const DROP_IN: &str = "corediscover-upgrade.conf";

pub(super) const PROXY_SETTINGS: &str = "\
# HAProxy keeps running during a restart, and the next process takes it over.
Environment=COREDISCOVER_PROXY_HAND_OVER=true
KillMode=process
RestartKillSignal=SIGINT
RuntimeDirectoryPreserve=restart
ExecStopPost=-/bin/sh -c 'test \"$$SERVICE_RESULT\" = success || systemctl kill %n'
# HAProxy connects to the containers of published ports with the client's address.
CapabilityBoundingSet=CAP_NET_RAW
SystemCallFilter=capset";

const NETWORK_SETTINGS: &str = "\
CapabilityBoundingSet=CAP_NET_BIND_SERVICE
FileDescriptorStoreMax=256
KillMode=mixed
NotifyAccess=exec
ExecStopPost=-/bin/sh -c 'test \"$$SERVICE_RESULT\" = success || exec systemd-notify FDSTOREREMOVE=1 FDNAME=resolver'
[Unit]
After=corediscover-containers.service";

const LISTS: [&str; 2] = ["CapabilityBoundingSet=", "SystemCallFilter="];

/// The addition to one unit.
#[derive(Debug, Clone, Copy)]
#[non_exhaustive]
pub struct Upgrade {
    pub unit: &'static str,
    /// A word that is in the unit if it does not need the drop-in.
    pub marker: &'static str,
    settings: &'static str,
}

pub const UPGRADES: &[Upgrade] = &[
    Upgrade { unit: PROXY, marker: HAND_OVER_VARIABLE, settings: PROXY_SETTINGS },
    Upgrade { unit: NETWORK, marker: "FileDescriptorStoreMax", settings: NETWORK_SETTINGS },
];

impl Upgrade {
    /// `unit` is the output of `systemctl cat`.
    pub fn drop_in(&self, unit: &str) -> String {
        let is_ours = |file: &&str| file.lines().next().is_some_and(|path| path.ends_with(DROP_IN));
        let lines: Vec<&str> =
            unit.split("\n# /").filter(|file| !is_ours(file)).flat_map(str::lines).collect();
        // If the operator has lifted a restriction, our addition would become its whole list.
        let is_lifted = |key: &str| {
            let last = lines.iter().rev().find_map(|line| line.trim().strip_prefix(key));
            matches!(last, None | Some("" | "~"))
        };
        let is_wanted = |line: &&str| !LISTS.iter().any(|key| line.starts_with(key) && is_lifted(key));
        let settings: Vec<&str> = self.settings.lines().filter(is_wanted).collect();
        format!(
            "# Written by `corediscover fleet up`, for a unit of an earlier release.\n[Service]\n{}\n",
            settings.join("\n")
        )
    }
}

#[cfg(test)]
mod tests {
    use super::{DROP_IN, UPGRADES};

    #[test]
    fn drop_in_extends_only_the_restrictions_that_the_unit_has() {
        let text = UPGRADES[0]
            .drop_in("CapabilityBoundingSet=CAP_KILL\nSystemCallFilter=@system-service\nSystemCallFilter=\n");
        assert!(
            text.contains("\nCapabilityBoundingSet=CAP_NET_RAW\n") && !text.contains("SystemCallFilter"),
            "{text}"
        );
        let lifted = format!("CapabilityBoundingSet=~\n\n# /etc/{DROP_IN}\n{text}");
        assert!(!UPGRADES[0].drop_in(&lifted).contains("CapabilityBoundingSet"));
    }
}
