//! The checks of a container's services: from `SERVICE_CHECK_*` keys, and from Docker's HEALTHCHECK.

use std::collections::BTreeMap;

use corediscover_base::container::facts::{Health, HealthStatus, Port};
use corediscover_base::duration::{self, DurationError};
use serde::Serialize;

use crate::metadata::Metadata;
use crate::remark::Remark;

/// Default of `SERVICE_CHECK_INTERVAL`, as in gliderlabs/registrator.
const INTERVAL_DEFAULT: &str = "10s";
/// The expected format, for warnings about an invalid duration.
const A_DURATION: &str = "a duration such as `10s`";
/// TTL of the check that mirrors a HEALTHCHECK. The registrator resends the status every minute. If the
/// registrator stops, the check becomes critical after this time and the service is removed from DNS.
const HEALTH_TTL: &str = "5m";
/// Maximum size of the probe output that is sent. The agent keeps 4096 bytes by default.
const HEALTH_OUTPUT_BYTES_MAX: usize = 4096;

/// With this header, a check that has `DisableRedirects` still follows redirects within its scheme, host and port.
/// Unlike a new field, a header is accepted by older agents, which then follow no redirect at all.
pub const SAME_ORIGIN_HEADER: &str = "X-Corediscover-Same-Origin";

/// Status of a check, named as in Consul.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CheckStatus {
    /// DNS returns the service.
    Passing,
    /// DNS does not return the service.
    Critical,
}

impl CheckStatus {
    /// Returns the status name used in Consul's API.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Passing => "passing",
            Self::Critical => "critical",
        }
    }
}

/// A check in the body of a registration. The fields are in the same order as in Consul's Go client.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct Check {
    #[serde(rename = "CheckID", skip_serializing_if = "Option::is_none")]
    pub(crate) id: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    name: Option<String>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    args: Vec<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    interval: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    timeout: Option<String>,
    #[serde(rename = "TTL", skip_serializing_if = "Option::is_none")]
    ttl: Option<String>,
    #[serde(rename = "HTTP", skip_serializing_if = "Option::is_none")]
    http: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    method: Option<String>,
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    header: BTreeMap<&'static str, [&'static str; 1]>,
    #[serde(skip_serializing_if = "is_false")]
    disable_redirects: bool,
    #[serde(rename = "TCP", skip_serializing_if = "Option::is_none")]
    tcp: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    status: Option<String>,
    #[serde(rename = "TLSSkipVerify", skip_serializing_if = "is_false")]
    tls_skip_verify: bool,
    #[serde(rename = "GRPC", skip_serializing_if = "Option::is_none")]
    grpc: Option<String>,
    #[serde(rename = "GRPCUseTLS", skip_serializing_if = "is_false")]
    grpc_use_tls: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    deregister_critical_service_after: Option<String>,
}

/// The action that the agent takes to run a check.
pub(crate) enum Reach<'a> {
    Nothing,
    /// It connects to this URL or `host:port`.
    Network(&'a str),
    Script,
}

impl Check {
    /// A check that passes soon after the port begins to accept connections.
    pub(crate) fn tcp(address: &str, port: u16) -> Self {
        let tcp = Some(format!("{}:{port}", bracketed(address)));
        Self { tcp, interval: Some("2s".to_owned()), ..Self::default() }
    }

    pub(crate) fn reach(&self) -> Reach<'_> {
        if !self.args.is_empty() {
            return Reach::Script;
        }
        self.http
            .as_deref()
            .or(self.tcp.as_deref())
            .or(self.grpc.as_deref())
            .map_or(Reach::Nothing, Reach::Network)
    }

    /// Keeps the checked server from redirecting the agent to another server.
    pub(crate) fn restrict_redirects(&mut self) {
        if self.http.is_some() {
            self.disable_redirects = true;
            self.header.insert(SAME_ORIGIN_HEADER, ["true"]);
        }
    }
}

#[allow(clippy::trivially_copy_pass_by_ref, reason = "serde passes a reference")]
fn is_false(value: &bool) -> bool {
    !value
}

/// Address of a service, for its checks.
#[derive(Debug, Clone, Copy)]
pub struct Target<'a> {
    /// The registered address.
    pub address: &'a str,
    /// The registered port.
    pub port: u16,
    /// The container's own port, for the service id and `check-cmd`.
    pub exposed: Port,
    /// First twelve characters of the container's id.
    pub container: &'a str,
}

/// Builds the check that the container's keys describe. If they describe several kinds, the first of http,
/// https, cmd, script, ttl, tcp and grpc is used, as in gliderlabs/registrator. Invalid settings are ignored
/// and reported in `remarks`. A new key must also be listed in [`crate::check_keys`].
///
/// # Errors
/// Fails if `SERVICE_CHECK_TTL` is not a valid duration.
pub fn check_of(
    metadata: &Metadata,
    target: Target<'_>,
    remarks: &mut Vec<Remark>,
) -> Result<Option<Check>, Remark> {
    let method = |key: &str| metadata.get(key).map(str::to_ascii_uppercase);
    let host_and_port = format!("{}:{}", bracketed(target.address), target.port);
    let mut check = if let Some(path) = metadata.get("check_http") {
        let http = Some(url("http", &host_and_port, path));
        Check { http, method: method("check_http_method"), ..Check::default() }
    } else if let Some(path) = metadata.get("check_https") {
        let http = Some(url("https", &host_and_port, path));
        let tls_skip_verify = metadata.is_on("check_tls_skip_verify");
        Check { http, method: method("check_https_method"), tls_skip_verify, ..Check::default() }
    } else if let Some(command) = metadata.get("check_cmd") {
        let port = target.exposed.number.to_string();
        Check { args: words(&["check-cmd", target.container, &port, command]), ..Check::default() }
    } else if let Some(script) = metadata.get("check_script") {
        let script =
            script.replace("$SERVICE_IP", target.address).replace("$SERVICE_PORT", &target.port.to_string());
        // gliderlabs/registrator sends the line as one argument, which agents since Consul 1.0 cannot run.
        Check { args: words(&["/bin/sh", "-c", &script]), ..Check::default() }
    } else if let Some(value) = metadata.get("check_ttl") {
        let ttl =
            with_unit(value).ok_or_else(|| Remark::Ttl { port: target.exposed, value: value.to_owned() })?;
        Check { ttl: Some(ttl), ..Check::default() }
    } else if metadata.is_on("check_tcp") {
        Check { tcp: Some(host_and_port), ..Check::default() }
    } else if metadata.is_on("check_grpc") {
        Check {
            grpc: Some(host_and_port),
            grpc_use_tls: metadata.is_on("check_grpc_use_tls"),
            tls_skip_verify: metadata.is_on("check_tls_skip_verify"),
            ..Check::default()
        }
    } else {
        return Ok(None);
    };
    let mut setting = |key: &'static str, read: fn(&str) -> Option<String>, expected: &'static str| {
        let value = metadata.get(key)?;
        let read = read(value);
        if read.is_none() {
            remarks.push(Remark::Setting { key, value: value.to_owned(), expected });
        }
        read
    };
    if check.ttl.is_none() {
        let interval = setting("check_interval", with_unit, A_DURATION);
        check.interval = Some(interval.unwrap_or_else(|| INTERVAL_DEFAULT.to_owned()));
        check.timeout = setting("check_timeout", with_unit, A_DURATION);
    }
    check.status = setting("check_initial_status", status, "`passing`, `warning` or `critical`");
    check.deregister_critical_service_after = setting("check_deregister_after", with_unit, A_DURATION);
    Ok(Some(check))
}

/// Builds the URL of an HTTP check. `value` is either a path on the service or a full URL.
fn url(scheme: &str, host_and_port: &str, value: &str) -> String {
    let is_url = value
        .split_once("://")
        .is_some_and(|(scheme, _)| matches!(scheme.to_ascii_lowercase().as_str(), "http" | "https"));
    if is_url {
        return value.to_owned();
    }
    let slash = if value.starts_with('/') { "" } else { "/" };
    format!("{scheme}://{host_and_port}{slash}{value}")
}

/// Normalises a positive duration to the syntax that agents accept. A number without a unit is in seconds.
fn with_unit(text: &str) -> Option<String> {
    let compact = || text.split_whitespace().collect::<String>().to_ascii_lowercase();
    let is_positive = |text: &str| duration::parse(text).is_ok_and(|nanoseconds| nanoseconds > 0);
    let text = match duration::parse(text) {
        Ok(_) => text.to_owned(),
        Err(DurationError::MissingUnit(_)) => format!("{text}s"),
        Err(_) => compact(),
    };
    is_positive(&text).then_some(text)
}

/// Normalises a status name to Consul's spelling.
fn status(text: &str) -> Option<String> {
    let text = text.to_ascii_lowercase();
    matches!(text.as_str(), "passing" | "warning" | "critical").then_some(text)
}

/// Puts an IPv6 address in brackets.
pub(crate) fn bracketed(address: &str) -> String {
    if address.contains(':') { format!("[{address}]") } else { address.to_owned() }
}

fn words(words: &[&str]) -> Vec<String> {
    words.iter().map(ToString::to_string).collect()
}

/// Id of the check for the container's HEALTHCHECK.
pub fn health_check_id(service_id: &str) -> String {
    format!("docker-health:{service_id}")
}

/// Returns the ID of the check defined by `SERVICE_CHECK_*` keys. It is the ID that an agent assigns if a
/// service has only one check.
pub fn user_check_id(service_id: &str) -> String {
    format!("service:{service_id}")
}

/// The check for a HEALTHCHECK, with its current status.
pub fn health_check(service_id: &str, health: &Health) -> Check {
    Check {
        id: Some(health_check_id(service_id)),
        name: Some("Docker HEALTHCHECK".to_owned()),
        ttl: Some(HEALTH_TTL.to_owned()),
        status: Some(status_of(health).as_str().to_owned()),
        ..Check::default()
    }
}

/// Maps a HEALTHCHECK status to a check status. `starting` is critical, so that DNS returns a container only
/// after its first successful probe.
pub fn status_of(health: &Health) -> CheckStatus {
    match health.status {
        HealthStatus::Healthy => CheckStatus::Passing,
        HealthStatus::Starting | HealthStatus::Unhealthy => CheckStatus::Critical,
    }
}

/// Returns the check output for a HEALTHCHECK: the last probe's output, truncated, or else a description of
/// the status.
pub fn output_of(health: &Health) -> String {
    let output = health.output.trim_end();
    if output.is_empty() {
        let word = match health.status {
            HealthStatus::Starting => "starting",
            HealthStatus::Healthy => "healthy",
            HealthStatus::Unhealthy => "unhealthy",
        };
        return format!("the container's HEALTHCHECK is {word}");
    }
    let mut end = output.len().min(HEALTH_OUTPUT_BYTES_MAX);
    while !output.is_char_boundary(end) {
        end -= 1;
    }
    output[..end].to_owned()
}

#[cfg(test)]
mod tests {
    use corediscover_base::container::facts::Facts;

    use super::{Health, HealthStatus, Target, check_of, health_check, output_of};
    use crate::metadata::Metadata;

    #[track_caller]
    fn check(keys: &str, want: &str) {
        check_at("10.0.0.1", keys, want);
    }

    #[track_caller]
    fn check_at(address: &str, keys: &str, want: &str) {
        let environment = keys.split(' ').map(|key| format!("SERVICE_{}", key.replace('+', " "))).collect();
        let facts = Facts { environment, ..Facts::default() };
        let exposed = "80/tcp".parse().unwrap();
        let target = Target { address, port: 32768, exposed, container: "0123456789ab" };
        let mut remarks = Vec::new();
        let answer = match check_of(&Metadata::of(&facts, exposed), target, &mut remarks) {
            Ok(found) => serde_json::to_string(&found).unwrap(),
            Err(refused) => refused.to_string(),
        };
        let answer = remarks.iter().fold(answer, |answer, remark| format!("{answer}\n{remark}"));
        assert_eq!(answer, want, "{keys}");
    }

    #[test]
    fn http_check_defaults_to_ten_seconds_and_the_registered_address() {
        check("CHECK_HTTP=/health", r#"{"Interval":"10s","HTTP":"http://10.0.0.1:32768/health"}"#);
        check_at("fd00::1", "CHECK_HTTP=/", r#"{"Interval":"10s","HTTP":"http://[fd00::1]:32768/"}"#);
    }

    #[test]
    fn http_takes_interval_timeout_method_and_initial_status() {
        check(
            "CHECK_HTTP=/ CHECK_INTERVAL=2s CHECK_TIMEOUT=1s CHECK_HTTP_METHOD=HEAD CHECK_INITIAL_STATUS=passing",
            r#"{"Interval":"2s","Timeout":"1s","HTTP":"http://10.0.0.1:32768/","Method":"HEAD","Status":"passing"}"#,
        );
    }

    #[test]
    fn https_check_has_its_own_method_key() {
        check(
            "CHECK_HTTPS=/x CHECK_HTTPS_METHOD=POST CHECK_HTTP_METHOD=GET",
            r#"{"Interval":"10s","HTTP":"https://10.0.0.1:32768/x","Method":"POST"}"#,
        );
    }

    #[test]
    fn cmd_check_passes_the_container_id_and_exposed_port() {
        check(
            "CHECK_CMD=redis-cli+ping",
            r#"{"Args":["check-cmd","0123456789ab","80","redis-cli ping"],"Interval":"10s"}"#,
        );
    }

    #[test]
    fn script_check_substitutes_address_and_port_and_runs_in_a_shell() {
        check(
            "CHECK_SCRIPT=nc+-z+$SERVICE_IP+$SERVICE_PORT",
            r#"{"Args":["/bin/sh","-c","nc -z 10.0.0.1 32768"],"Interval":"10s"}"#,
        );
    }

    #[test]
    fn ttl_has_no_interval() {
        check("CHECK_TTL=30s CHECK_INTERVAL=5s", r#"{"TTL":"30s"}"#);
    }

    #[test]
    fn tcp_check_connects_to_the_registered_address() {
        check(
            "CHECK_TCP=true CHECK_TIMEOUT=3s",
            r#"{"Interval":"10s","Timeout":"3s","TCP":"10.0.0.1:32768"}"#,
        );
    }

    #[test]
    fn grpc_may_use_tls() {
        check(
            "CHECK_GRPC=1 CHECK_GRPC_USE_TLS=1 CHECK_TLS_SKIP_VERIFY=1",
            r#"{"Interval":"10s","TLSSkipVerify":true,"GRPC":"10.0.0.1:32768","GRPCUseTLS":true}"#,
        );
    }

    #[test]
    fn first_check_kind_is_used_and_settings_alone_create_no_check() {
        check(
            "CHECK_TCP=1 CHECK_TTL=5s CHECK_HTTP=/",
            r#"{"Interval":"10s","HTTP":"http://10.0.0.1:32768/"}"#,
        );
        check("CHECK_INITIAL_STATUS=passing CHECK_INTERVAL=1s", "null");
    }

    #[test]
    fn deregister_after_is_passed_through() {
        check(
            "CHECK_TTL=5s CHECK_DEREGISTER_AFTER=1h",
            r#"{"TTL":"5s","DeregisterCriticalServiceAfter":"1h"}"#,
        );
    }

    #[test]
    fn http_path_needs_no_slash_and_may_be_a_full_url() {
        for (value, want) in [
            ("health", "http://10.0.0.1:32768/health"),
            ("?ready=1", "http://10.0.0.1:32768/?ready=1"),
            ("go?to=http://x/", "http://10.0.0.1:32768/go?to=http://x/"),
            ("http://example.com/up", "http://example.com/up"),
            ("HTTPS://example.com", "HTTPS://example.com"),
        ] {
            check(&format!("CHECK_HTTP={value}"), &format!(r#"{{"Interval":"10s","HTTP":"{want}"}}"#));
        }
        check("CHECK_HTTPS=up", r#"{"Interval":"10s","HTTP":"https://10.0.0.1:32768/up"}"#);
    }

    #[test]
    fn numbers_without_a_unit_are_seconds() {
        check(
            "CHECK_TCP=1 CHECK_INTERVAL=15 CHECK_TIMEOUT=1.5 CHECK_DEREGISTER_AFTER=90",
            r#"{"Interval":"15s","Timeout":"1.5s","TCP":"10.0.0.1:32768","DeregisterCriticalServiceAfter":"90s"}"#,
        );
        check("CHECK_TTL=30", r#"{"TTL":"30s"}"#);
        check("CHECK_TTL=1M+30+S", r#"{"TTL":"1m30s"}"#);
    }

    #[test]
    fn invalid_settings_are_ignored_with_a_remark() {
        check(
            "CHECK_TCP=1 CHECK_INTERVAL=often CHECK_TIMEOUT=0 CHECK_INITIAL_STATUS=up",
            "{\"Interval\":\"10s\",\"TCP\":\"10.0.0.1:32768\"}\n\
             ignoring invalid SERVICE_CHECK_INTERVAL `often`; expected a duration such as `10s`\n\
             ignoring invalid SERVICE_CHECK_TIMEOUT `0`; expected a duration such as `10s`\n\
             ignoring invalid SERVICE_CHECK_INITIAL_STATUS `up`; expected `passing`, `warning` or `critical`",
        );
        check(
            "CHECK_TTL=soon",
            "port 80/tcp: SERVICE_CHECK_TTL is `soon`, which is not a duration; use a value such as `30s`",
        );
    }

    #[test]
    fn false_disables_a_boolean_key_and_values_are_case_insensitive() {
        check("CHECK_TCP=false CHECK_GRPC=no", "null");
        check(
            "CHECK_HTTPS=/ CHECK_TLS_SKIP_VERIFY=false CHECK_HTTPS_METHOD=head CHECK_INITIAL_STATUS=Passing",
            r#"{"Interval":"10s","HTTP":"https://10.0.0.1:32768/","Method":"HEAD","Status":"passing"}"#,
        );
    }

    #[test]
    fn a_healthcheck_becomes_a_ttl_check_with_dockers_current_status() {
        let health = Health { status: HealthStatus::Starting, output: String::new() };
        assert_eq!(
            serde_json::to_string(&health_check("vm:web:80", &health)).unwrap(),
            r#"{"CheckID":"docker-health:vm:web:80","Name":"Docker HEALTHCHECK","TTL":"5m","Status":"critical"}"#
        );
    }

    #[test]
    fn long_probe_output_is_cut_at_a_character_boundary() {
        let health = Health { status: HealthStatus::Unhealthy, output: "ü".repeat(4096) };
        assert_eq!(output_of(&health).len(), 4096);
        let health = Health { status: HealthStatus::Unhealthy, output: format!("a{}", "ü".repeat(4096)) };
        assert_eq!(output_of(&health).len(), 4095);
        let health = Health { status: HealthStatus::Unhealthy, output: "\n".to_owned() };
        assert_eq!(output_of(&health), "the container's HEALTHCHECK is unhealthy");
    }
}
