//! Checks the agent's certificates, and reports connections to servers that failed authentication.

use std::time::Duration;

use corediscover_base::count::roughly;
use corediscover_base::protection::{Certificates, Defect, DefectKind, Rejection, Service, Validity};
use corediscover_base::shell::quote;

use super::{Check, Finding, Level};

pub const NAME: &str = "certificates";
/// How long before its expiry a certificate or token is reported, unless it is short-lived.
const NOTICE_SECONDS: i64 = 30 * 24 * 3600;
const RESTART: &str = "systemctl restart corediscover-agent.service";
const RELOAD: &str = "systemctl reload-or-restart corediscover-agent.service";

/// The agent's role, which determines the kind of certificate that it needs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Role {
    Server,
    /// A client that autopilot may promote.
    Spare,
    Client,
}

/// Inputs to the certificate check.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Facts {
    pub certificates: Vec<Certificates>,
    pub rejections: Vec<Rejection>,
    pub role: Role,
    /// The current Unix time.
    pub now: i64,
}

/// Reports the problems of this machine's files first, because they may explain the rejections.
pub fn judge(facts: &Facts) -> Check {
    let mut findings = Vec::new();
    let of_files = facts.certificates.iter().flat_map(|tls| of_service(tls, facts));
    for finding in of_files.chain(facts.rejections.iter().map(|one| rejected(one, facts))) {
        // RPC and HTTPS often share their files.
        if !findings.contains(&finding) {
            findings.push(finding);
        }
    }
    Check::of(NAME, findings)
}

/// Reports that the configuration needs TLS files for `service`, if the running agent uses none for it.
pub fn not_applied(service: Service, facts: &Facts) -> Option<Finding> {
    if facts.certificates.iter().any(|tls| tls.service == service) {
        return None;
    }
    let purpose = if service == Service::Rpc { "certificates between agents" } else { "HTTPS" };
    Some(Finding::warning(
        format!("the configuration enables {purpose}, but the running agent has not applied that"),
        "the agent was not reloaded, or the reload failed. If it cannot read the files, its next start fails",
        "corediscover reload # prints any error; a new HTTPS port also needs a restart",
    ))
}

/// Replaces the advice to restart agents in `check`, if authentication keeps this agent from its servers.
pub fn correct_advice(check: &mut Check, facts: &Facts) {
    let has_stopped = |tls: &&Certificates| tls.loaded.is_none() && tls.defects.iter().any(prevents_start);
    let of_files = facts.certificates.iter().filter(has_stopped).flat_map(|tls| of_service(tls, facts));
    let Some(cause) = of_files.chain(facts.rejections.iter().map(|one| rejected(one, facts))).next() else {
        return;
    };
    for finding in &mut check.findings {
        if finding.fix.trim_end_matches(" # on each server").ends_with(RESTART) {
            finding.cause.clone_from(&cause.symptom);
            finding.fix.clone_from(&cause.fix);
        }
    }
}

fn prevents_start(defect: &Defect) -> bool {
    matches!(defect.kind, DefectKind::Missing | DefectKind::Unusable)
}

/// Returns the remaining time if a credential is due for renewal. Short-lived ones are normally renewed by a
/// program, so they are due only in the last tenth of their lifetime.
pub(super) fn expires_soon(begin: i64, end: i64, now: i64) -> Option<String> {
    let notice = NOTICE_SECONDS.min(end.saturating_sub(begin) / 10);
    (end.saturating_sub(now) < notice).then(|| interval(end, now))
}

fn interval(one: i64, other: i64) -> String {
    roughly(Duration::from_secs(one.abs_diff(other)))
}

fn issue(facts: &Facts, machine: &str) -> String {
    let kind = if facts.role == Role::Client { "--client" } else { "--server" };
    format!(
        "corediscover tls cert create {kind} # in the CA's directory; install the files as cert_file and key_file \
         on {machine}, and run `corediscover reload` there"
    )
}

fn of_service(tls: &Certificates, facts: &Facts) -> Vec<Finding> {
    let renew = issue(facts, "this machine");
    let mut findings: Vec<_> =
        tls.defects.iter().filter_map(|one| defective(one, tls.service, facts)).collect();
    let on_disk = tls.own.as_ref().and_then(|own| dated("the certificate", own, facts.now, &renew));
    let in_memory = tls.loaded.as_ref().zip(tls.own.as_ref()).filter(|(loaded, own)| loaded != own).map(
        |(loaded, own)| {
            let cause = "the file was renewed, but the agent has not reloaded it";
            match dated("the loaded version of", loaded, facts.now, RELOAD) {
                Some(finding) => Finding { cause: cause.to_owned(), ..finding },
                None => Finding::warning(
                    format!("the agent still uses the previous version of {}", own.file),
                    cause,
                    RELOAD,
                ),
            }
        },
    );
    findings.extend(on_disk.or(in_memory));
    let replace = "corediscover tls ca create # add the new CA to ca_file on all machines, issue new certificates, \
                   then remove the old CA";
    let has_valid = tls.authorities.iter().any(|ca| (ca.not_before..=ca.not_after).contains(&facts.now));
    for finding in
        tls.authorities.iter().filter_map(|ca| dated("a CA certificate in", ca, facts.now, replace))
    {
        findings.push(if has_valid { Finding { level: Level::Warning, ..finding } } else { finding });
    }
    if tls.service == Service::Rpc && tls.own.is_none() && tls.defects.is_empty() {
        findings.extend(cannot_serve("this agent has no certificate", facts));
    }
    findings
}

fn dated(subject: &str, validity: &Validity, now: i64, fix: &str) -> Option<Finding> {
    let Validity { file, not_before, not_after } = validity;
    let cause = "peers reject a certificate outside its validity period";
    if now > *not_after {
        return Some(Finding::error(
            format!("{subject} {file} expired {} ago", interval(now, *not_after)),
            cause,
            fix,
        ));
    }
    if now < *not_before {
        let symptom = format!("{subject} {file} is not valid for another {}", interval(now, *not_before));
        return Some(Finding::error(symptom, "the clock of this machine or of the issuer is wrong", fix));
    }
    let left = expires_soon(*not_before, *not_after, now)?;
    Some(Finding::warning(format!("{subject} {file} expires in {left}"), cause, fix))
}

fn defective(defect: &Defect, service: Service, facts: &Facts) -> Option<Finding> {
    let Defect { kind, file, detail } = defect;
    let renew = issue(facts, "this machine");
    let needed = "the agent can neither start nor reload without this file";
    Some(match kind {
        DefectKind::Missing => Finding::error(
            format!("the TLS file {file} is missing"),
            needed,
            format!("{RELOAD} # after restoring the file"),
        ),
        DefectKind::Unreadable => Finding::error(
            format!("the agent lacks permission to read {file}"),
            needed,
            format!(
                "groupadd -f --system corediscover-tls && chgrp corediscover-tls {0} && chmod g+r {0} # the agent's \
                 unit needs SupplementaryGroups=corediscover-tls, and access to the directory",
                quote(file)
            ),
        ),
        DefectKind::Exposed => Finding::warning(
            format!("every user of this machine may read the private key {file}"),
            "with this key, any user can impersonate the agent",
            format!(
                "chmod o-r {} # the agent must keep its access through the owner or the group",
                quote(file)
            ),
        ),
        DefectKind::Unusable => Finding::error(format!("the TLS file {file} cannot be used"), detail, renew),
        DefectKind::Untrusted => {
            Finding::error(format!("the configured CA does not accept {file}"), detail, renew)
        }
        DefectKind::NotForClients => {
            Finding::error(format!("{file} cannot be used to connect to servers"), detail, renew)
        }
        DefectKind::NotForServers if service == Service::Rpc => {
            cannot_serve(&format!("{file} is a client certificate ({detail})"), facts)?
        }
        DefectKind::NotForServers => {
            Finding::error(format!("{file} cannot be used to serve HTTPS"), detail, renew)
        }
    })
}

fn cannot_serve(problem: &str, facts: &Facts) -> Option<Finding> {
    let cause = "agents accept a server only if it has a server certificate, so this machine cannot become a working voter";
    let fix = issue(facts, "this machine");
    match facts.role {
        Role::Server => Some(Finding::error(format!("{problem}, but this machine is a server"), cause, fix)),
        Role::Spare => {
            Some(Finding::warning(format!("{problem}, but this machine may replace a server"), cause, fix))
        }
        Role::Client => None,
    }
}

fn rejected(rejection: &Rejection, facts: &Facts) -> Finding {
    let symptom = rejection.to_string();
    if rejection.is_about_key {
        let fix = "corediscover keyring --list # on both machines; set the cluster's key in `encrypt` where it is missing";
        return Finding::error(symptom, "the two agents have no cluster key in common", fix);
    }
    let own = facts.certificates.iter().find(|tls| tls.service == Service::Rpc);
    let Some(own) = own.filter(|tls| tls.own.is_some() || tls.loaded.is_some()) else {
        let cause = "this agent presents no certificate: its configuration needs ca_file, cert_file, key_file and \
                     verify_outgoing";
        return Finding::error(symptom, cause, issue(facts, "this machine"));
    };
    if let Some(local) = of_service(own, facts).into_iter().find(|finding| finding.level == Level::Error) {
        return Finding::error(symptom, local.symptom, local.fix);
    }
    Finding::error(
        symptom,
        "this machine's files are valid, so that server has no valid server certificate, or uses another CA",
        issue(&Facts { role: Role::Server, ..facts.clone() }, &rejection.server),
    )
}
