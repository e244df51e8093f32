//! The global unit that runs the backup service.

use corediscover_catalog::schedule::AGENT_ADDRESS_FILE;
use corediscover_catalog::schedule::application::PROGRAM;

/// restic removes its locks after SIGINT, but version 0.14 leaves them after SIGTERM. If memory runs out, the kernel should
/// end a backup before it ends a service.
pub fn text() -> String {
    format!(
        "# Written by `corediscover deploy` for the services with data.
[Unit]
Description=corediscover backups: takes and holds the backups of volumes
After=docker.service
StartLimitIntervalSec=0

[Service]
EnvironmentFile=-{AGENT_ADDRESS_FILE}
RuntimeDirectory=corediscover-backups
RuntimeDirectoryMode=0700
ExecStart={PROGRAM} app serve-backups
SyslogIdentifier=corediscover-backups
KillSignal=SIGINT
OOMScoreAdjust=500
Restart=always
RestartSec=2

[X-Fleet]
Global=true
"
    )
}
