//! Tests that certificates are named as the cause of the failures that they lead to.

use std::fs;
use std::path::PathBuf;

use serde_json::Value;

use super::Host;
use crate::rpc_tls::Authority;
use crate::support::machine::{Machine, TIMEOUT, formed};
use crate::support::{bare_command, built, eventually};

fn install(from: &[PathBuf], to: &[PathBuf]) {
    for (from, to) in from.iter().zip(to) {
        fs::copy(from, to).unwrap();
    }
}

#[test]
fn doctor_names_missing_mismatched_foreign_and_expiring_certificates() {
    let host = Host::new();
    let ca = Authority::new();
    let files = ca.sign("-server");
    let configuration = ca.configuration(&files);
    let mut server =
        Machine::agent("s1", &["-server", "-bootstrap", "-config-file", &configuration]).started();
    host.reports(
        &server,
        "",
        &["ok: cluster", "ok: certificates", "client certificates; without credentials: no access"],
    );
    let bare = Machine::agent("bare", &["-retry-join", &server.address.to_string()]).started();
    let report = host.reports(&bare, "", &["there is no leader", "this agent presents no certificate"]);
    assert!(!report.contains("systemctl restart corediscover-agent"), "{report}");
    assert!(!report.contains("restart the agent by hand"), "{report}");

    let reports = |part: &str| host.reports(&server, "", &[part]);
    let issued = |ca: &Authority, when: &str, words: &str| {
        ca.saved_by(
            bare_command("faketime").args(["-f", when]).arg(built()).arg("tls").args(words.split(' ')),
        )
    };
    install(&ca.sign("-server")[..1], &files);
    reports("cannot be used together");
    let other = Authority::new();
    install(&other.sign("-server"), &files);
    reports("error: the configured CA does not accept");
    install(&issued(&ca, "-1d", "cert create --server"), &files);
    reports("warning: the agent still uses the previous version of ");
    install(&issued(&ca, "-360d", "cert create --server"), &files);
    reports(&format!("warning: the certificate {} expires in ", files[0].display()));
    install(&issued(&ca, "-400d", "cert create --server"), &files);
    reports(&format!("error: the certificate {} expired ", files[0].display()));
    assert_eq!(server.command(&["reload"]).0, 0);
    install(&ca.sign("-server"), &files);
    reports("the file was renewed, but the agent has not reloaded it");
    assert_eq!(server.command(&["reload"]).0, 0);
    reports("ok: certificates");
    install(&issued(&other, "-360d", "ca create -domain old -days 365"), &[ca.path("consul-agent-ca.pem")]);
    reports("warning: a CA certificate in ");

    fs::remove_file(&files[0]).unwrap();
    let missing = format!("the TLS file {} is missing", files[0].display());
    reports(&missing);
    server.kill();
    host.unit(
        "agent.service",
        &format!("ExecStart=/corediscover agent -data-dir /none -config-file {configuration}"),
    );
    host.reports(&server, "", &[&missing, "not checked: certificates: no agent responds"]);
}

#[test]
fn spare_with_a_client_certificate_is_named_and_promoted_only_after_a_reload() {
    let host = Host::new();
    let ca = Authority::new();
    let files = ca.sign("-client");
    let start = |name: &str, files: &[PathBuf], flags: &[&str]| {
        let configuration = ca.configuration(files);
        Machine::agent(name, &[&["-replace-after", "2s", "-config-file", &configuration], flags].concat())
            .started()
    };
    let first = start("s1", &ca.sign("-server"), &["-server", "-bootstrap-expect", "3"]);
    let flags = ["-server", "-bootstrap-expect", "3", "-retry-join", &first.address.to_string()];
    let [second, mut third] = ["s2", "s3"].map(|name| start(name, &ca.sign("-server"), &flags));
    formed(&[&first, &second, &third], 3);
    let spare = start("spare", &files, &flags);
    formed(&[&first, &second, &third, &spare], 4);
    host.reports(
        &spare,
        "",
        &["is a client certificate", "but this machine may replace a server", "create --server"],
    );
    host.reports(
        &first,
        "",
        &["no machine could replace a server", "spare: it has no valid server certificate"],
    );

    third.kill();
    eventually(TIMEOUT, "autopilot explains why it does not replace the server", || {
        let report = first.get("/v1/operator/servers")?;
        report["Reason"].as_str()?.contains("spare: it has no valid server certificate").then_some(())
    });
    let role_is = |role: &str| {
        eventually(TIMEOUT, role, || {
            let status: Value = serde_json::from_str(&first.command(&["status", "-json"]).1).ok()?;
            let is_shown =
                status["members"].as_array()?.iter().any(|one| one["name"] == "spare" && one["role"] == role);
            (is_shown && status["voters"].as_array()?.len() == 3).then_some(())
        });
    };
    role_is("client");
    install(&ca.sign("-server"), &files);
    assert_eq!(spare.command(&["reload"]).0, 0);
    host.reports(&spare, "", &["ok: certificates", "ok: cluster"]);
}

#[test]
fn doctor_reports_tls_settings_that_the_running_agent_has_not_applied() {
    let host = Host::new();
    let server = Machine::agent("s1", &["-server", "-bootstrap"]).started();
    let ca = Authority::new();
    let configuration = ca.configuration(&ca.sign("-server"));
    host.unit(
        "agent.service",
        &format!("ExecStart=/corediscover agent -data-dir /none -config-file {configuration}"),
    );
    host.reports(&server, "", &["enables certificates between agents, but", "corediscover reload"]);
}
