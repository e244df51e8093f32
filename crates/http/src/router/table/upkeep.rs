//! The routes of ACME certificates and scheduled snapshots.

use super::routes;
use crate::handlers::{acme, backups};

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
}
