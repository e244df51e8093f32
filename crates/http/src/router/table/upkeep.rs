//! The routes of ACME certificates, scheduled snapshots, the backups of volumes, and alerts.

use super::routes;
use crate::handlers::{acme, alerts, backups, volume_backups};

routes! {
    /// Returns the ACME settings, and each certificate's expiry and last error.
    GET "/v1/operator/acme" => acme::report.await,
        permission: OperatorRead, acls: Optional, recheck: Read, audit: NoRows,
        new_member: Waits, forward: OnRequest, body: General, headers: Plain, log: Path;
    /// Changes the ACME settings.
    PUT "/v1/operator/acme" => acme::configure.await,
        permission: OperatorWrite, acls: Optional, recheck: BarrierFirst, audit: NoRows,
        new_member: Waits, forward: OnRequest, body: General, headers: Plain, log: Path;
    /// Orders a new certificate for a host name.
    PUT "/v1/operator/acme/renew/*" => acme::renew.await,
        permission: OperatorWrite, acls: Optional, recheck: BarrierFirst, audit: NoRows,
        new_member: Waits, forward: OnRequest, body: General, headers: Plain, log: Path;
    /// Returns the certificates and keys for this machine's proxy.
    GET "/v1/agent/acme" => acme::bundle.await,
        permission: PerItem, acls: Optional, recheck: Read, audit: NoRows,
        new_member: Waits, forward: Never, body: General, headers: Plain, log: Path;
    /// Registers the flags of this machine's proxy.
    PUT "/v1/agent/acme" => acme::register.await,
        permission: PerItem, acls: Optional, recheck: BarrierFirst, audit: NoRows,
        new_member: Waits, forward: Never, body: General, headers: Plain, log: Path;
    /// Returns the schedule of snapshots, and the saved and uploaded files.
    GET "/v1/operator/snapshots" => backups::report.await,
        permission: OperatorRead, acls: Optional, recheck: Read, audit: NoRows,
        new_member: Waits, forward: OnRequest, body: General, headers: Plain, log: Path;
    /// Changes the schedule of snapshots, and takes a snapshot.
    PUT "/v1/operator/snapshots" => backups::configure.await,
        permission: AclWrite, acls: Optional, recheck: BarrierFirst, audit: NoRows,
        new_member: Waits, forward: OnRequest, body: General, headers: Plain, log: Path;
    /// Returns the backups of the applications' volumes.
    GET "/v1/operator/volume-backups" => volume_backups::report.await,
        permission: OperatorRead, acls: Optional, recheck: Read, audit: NoRows,
        new_member: Waits, forward: OnRequest, body: General, headers: Plain, log: Path;
    /// Requests, records or deletes the backups of volumes. The machines and `corediscover app` send these commands.
    PUT "/v1/operator/volume-backups" => volume_backups::change.await,
        permission: AclWrite, acls: Optional, recheck: BarrierFirst, audit: NoRows,
        new_member: Waits, forward: Never, body: General, headers: Plain, log: Path;
    /// Returns the passwords and credentials that open the repositories of `?set=`, or of this machine.
    GET "/v1/operator/volume-backups/access" => volume_backups::access.await,
        permission: AclWrite, acls: Optional, recheck: Read, audit: NoRows,
        new_member: Waits, forward: Never, body: General, headers: Indexed, log: Path;
    /// Returns the settings of alerts without their URLs, the open problems, and the result of the latest test.
    GET "/v1/operator/alerts" => alerts::report.await,
        permission: OperatorRead, acls: Optional, recheck: Read, audit: NoRows,
        new_member: Waits, forward: OnRequest, body: General, headers: Plain, log: Path;
    /// Has the leader send a test alert with changed settings, which take effect if the test passes.
    PUT "/v1/operator/alerts" => alerts::configure.await,
        permission: AclWrite, acls: Optional, recheck: BarrierFirst, audit: NoRows,
        new_member: Waits, forward: OnRequest, body: General, headers: Plain, log: Path;
    /// Turns alerts off, and forgets their URLs.
    DELETE "/v1/operator/alerts" => alerts::turn_off.await,
        permission: AclWrite, acls: Optional, recheck: BarrierFirst, audit: NoRows,
        new_member: Waits, forward: OnRequest, body: General, headers: Plain, log: Path;
}
