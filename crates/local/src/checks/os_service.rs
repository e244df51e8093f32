//! `OSService` checks: report the state of a local systemd unit.

use std::time::Duration;

use corediscover_catalog::health::timed_out;
use corediscover_catalog::state::Status;

use super::{CheckResult, script};

/// Output limit in bytes; longer than any unit state name.
const OUTPUT_MAX: usize = 200;

/// How `systemctl` reports that D-Bus has closed its connection.
const DISCONNECTED: [&str; 2] = ["Transport endpoint is not connected", "Connection reset by peer"];
const UNKNOWN_USER: &str = "D-Bus rejects the agent's dynamic user if it cannot look that user up; install \
    libnss-systemd and reboot, or run `useradd -r corediscover-agent` and restart the agent";

/// Queries systemd for the state of a unit.
pub(super) async fn probe(name: &str, timeout: Duration) -> CheckResult {
    let args = ["systemctl", "is-active", "--", name].map(str::to_owned);
    match script::run(&args, timeout, OUTPUT_MAX).await {
        Ok((Some(_), state)) => judge(name, state.into_text().trim()),
        Ok((None, _)) => (Status::Critical, timed_out(timeout, "")),
        Err(text) => (Status::Critical, text),
    }
}

/// Maps a systemd unit state to a result, using Consul's messages for Windows services.
fn judge(name: &str, state: &str) -> CheckResult {
    match state {
        "active" | "reloading" | "refreshing" => (Status::Passing, format!("Service \"{name}\" is healthy")),
        "activating" | "deactivating" | "maintenance" => {
            (Status::Warning, format!("service status: {state}"))
        }
        error if DISCONNECTED.iter().any(|text| error.contains(*text)) => {
            (Status::Critical, format!("cannot query systemd: {error}\nhint: {UNKNOWN_USER}"))
        }
        state => (Status::Critical, format!("service status: {state}")),
    }
}

#[cfg(test)]
mod tests {
    use corediscover_catalog::state::Status;

    use super::judge;

    #[test]
    fn a_rejection_by_dbus_names_the_fix() {
        let error = "Failed to retrieve unit state: Transport endpoint is not connected";
        let (status, output) = judge("web", error);
        assert_eq!(status, Status::Critical);
        assert!(output.contains(error) && output.contains("libnss-systemd"), "{output}");
    }

    #[test]
    fn activating_unit_warns_and_stopped_unit_is_critical() {
        for (state, status, output) in [
            ("active", Status::Passing, "Service \"web\" is healthy"),
            ("activating", Status::Warning, "service status: activating"),
            ("failed", Status::Critical, "service status: failed"),
            ("inactive", Status::Critical, "service status: inactive"),
        ] {
            assert_eq!(judge("web", state), (status, output.to_owned()));
        }
    }
}
