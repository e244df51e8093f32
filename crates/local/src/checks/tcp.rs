//! TCP checks: pass if a connection can be opened, optionally with TLS.

use std::time::Duration;

use corediscover_catalog::health::{ProbeTls, connected};
use corediscover_catalog::state::Status;

use super::CheckResult;
use super::dial::{Dialer, Protocol};

/// Connects to `host:port`.
pub(super) async fn probe(
    dialer: &Dialer,
    address: &str,
    tls: Option<&ProbeTls>,
    timeout: Duration,
) -> CheckResult {
    match dialer.connect(address, tls, Protocol::Any, timeout).await {
        Ok(_connection) => {
            (Status::Passing, connected(if tls.is_some() { "TCP+TLS" } else { "TCP" }, address))
        }
        Err(text) => (Status::Critical, text),
    }
}
