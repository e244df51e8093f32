//! Checks that programs and containers on this machine can resolve names in the cluster's domain.

use std::net::IpAddr;

use corediscover_resolver::model::docker::DAEMON_FILE;
use corediscover_resolver::model::firewall::Firewall;
use corediscover_resolver::model::{KEEP_SERVERS, LINK_ADDRESS, PACKAGES, RESOLVER, podman};

use super::{Check, Finding};

pub const NAME: &str = "resolved";
/// Configures systemd-resolved to forward queries to the agent.
const APPLY_BY_UNIT: &str = "systemctl restart corediscover-resolved.service";
/// The `resolv.conf` that makes the C library use systemd-resolved.
const STUB: &str = "/run/systemd/resolve/stub-resolv.conf";

/// Outcome of a DNS query.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Answer {
    /// The name has an address.
    Found,
    /// The name does not exist.
    Unknown,
    /// The server returned an error, or the query could not be sent.
    Failed(String),
    /// The query got no answer, for this reason.
    Silent(String),
}

/// Outcome of a query from inside a container.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ContainerLookup {
    /// The container's name.
    pub container: String,
    /// The DNS server that the container uses.
    pub server: IpAddr,
    pub answer: Answer,
    /// The answer from systemd-resolved itself, if the container uses Docker's embedded DNS server and that
    /// did not resolve the name.
    pub behind: Option<Answer>,
}

/// Inputs to the name resolution check.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Facts {
    /// The name that was queried.
    pub name: String,
    /// Whether systemd-resolved is running.
    pub runs: bool,
    /// Whether systemd-resolved is configured to forward queries to the agent.
    pub applied: bool,
    /// The agent's answer.
    pub agent: Answer,
    /// The answer from systemd-resolved.
    pub resolver: Answer,
    /// The answer that programs get through the C library, or the reason why it was not queried.
    pub library: Result<Answer, String>,
    /// The answer from systemd-resolved at the address for containers; `None` if it does not serve containers.
    pub for_containers: Option<Answer>,
    /// The answer inside a running container, or the reason why it is unavailable.
    pub inside: Result<ContainerLookup, String>,
    /// Whether systemd-resolved is installed.
    pub installed: bool,
    /// Whether Docker is installed.
    pub docker: bool,
    /// Whether the engine that runs the containers is Podman.
    pub podman: bool,
    /// Whether the unit is configured to make the resolver serve containers.
    pub wanted: bool,
    /// Whether Docker gives containers the resolver's address.
    pub told: bool,
    /// The error from the unit's last start.
    pub said: Option<String>,
    /// The firewall that filters incoming queries.
    pub firewall: Firewall,
    /// Whether the unit that configures the resolver is installed.
    pub unit: bool,
    /// The command that configures the resolver without the unit.
    pub apply: String,
    /// The command that explains why the agent cannot resolve the name.
    pub explain: String,
}

/// Follows a query from the agent to the containers and reports the first step that fails.
pub fn judge(facts: &Facts) -> Check {
    let mut findings = Vec::new();
    let apply = if facts.unit { APPLY_BY_UNIT.to_owned() } else { facts.apply.clone() };
    let name = &facts.name;
    if !facts.runs {
        findings.push(Finding::error(
            if facts.installed {
                "systemd-resolved is not running"
            } else {
                "systemd-resolved is not installed"
            },
            "without it, programs on this machine cannot resolve names in the cluster's domain",
            if facts.installed {
                format!(
                    "{KEEP_SERVERS} && systemctl enable --now {RESOLVER} && ln -sf {STUB} /etc/resolv.conf"
                )
            } else {
                format!("{KEEP_SERVERS} && apt-get update && apt-get install -y {PACKAGES} && {apply}")
            },
        ));
    } else if !facts.applied {
        findings.push(Finding::error(
            format!("programs on this machine cannot resolve {name}"),
            "systemd-resolved is not configured to forward queries to the agent",
            apply.clone(),
        ));
    } else if let Some(agent) = describe_failure(&facts.agent) {
        let (cause, fix) = if facts.agent == Answer::Unknown {
            (
                "the agent has not found a server yet, or ACLs hide the servers from DNS",
                facts.explain.as_str(),
            )
        } else {
            (
                "the agent is not running, or its DNS server listens on another address",
                "systemctl restart corediscover-agent.service",
            )
        };
        findings.push(Finding::error(format!("the agent cannot resolve {name}: {agent}"), cause, fix));
    } else if let Some(resolver) = describe_failure(&facts.resolver) {
        findings.push(Finding::error(
            format!("systemd-resolved cannot resolve {name}: {resolver}"),
            "the agent resolves the name, but systemd-resolved queries another DNS server or has lost its settings",
            apply.clone(),
        ));
    } else if let Ok(library) = &facts.library
        && let Some(library) = describe_failure(library)
    {
        findings.push(Finding::error(
            format!("programs on this machine cannot resolve {name}: {library}"),
            format!(
                "systemd-resolved resolves the name, but /etc/resolv.conf does not point to it (the file should be \
                 a link to {STUB})"
            ),
            format!("{KEEP_SERVERS} && systemctl restart {RESOLVER} && ln -sf {STUB} /etc/resolv.conf"),
        ));
    }
    let mut check = Check::of(NAME, findings);
    if let (Err(why), true) = (&facts.library, check.findings.is_empty()) {
        check = check.but_not(format!("resolution through the C library: {why}"));
    }
    containers(facts, &apply, check)
}

fn containers(facts: &Facts, apply: &str, mut check: Check) -> Check {
    // Containers fail for the same reason as the machine's programs. One finding is enough.
    if !check.findings.is_empty() {
        return check.but_not("containers: the machine itself cannot resolve names");
    }
    let name = &facts.name;
    let serve = if facts.unit { apply.to_owned() } else { format!("{apply} --docker") };
    if let Some(message) = facts.for_containers.as_ref().and_then(describe_failure) {
        check.findings.push(Finding::error(
            format!("containers cannot resolve {name}: {message}"),
            "systemd-resolved does not answer on the address that containers use",
            serve,
        ));
        return check;
    }
    if facts.for_containers.is_none() && facts.wanted && facts.docker {
        check.findings.push(Finding::error(
            format!("containers cannot resolve {name}: systemd-resolved does not serve them"),
            unit_error_or(facts, "the unit was stopped too early, or started before Docker was installed"),
            after_unit_error(facts, serve),
        ));
        return check;
    }
    if facts.for_containers.is_some() && !facts.told && facts.docker {
        check.findings.push(Finding::error(
            format!("new containers cannot resolve {name}: Docker does not give them the DNS server {LINK_ADDRESS}"),
            unit_error_or(facts, &format!("it is not the first `dns` entry in {DAEMON_FILE}: the file was changed after setup")),
            after_unit_error(facts, format!("{serve} && systemctl restart docker.service")),
        ));
        return check;
    }
    match &facts.inside {
        Err(why) => check.but_not(format!("from inside a container: {why}")),
        Ok(inside) => {
            check.findings.extend(judge_inside(facts, inside));
            check
        }
    }
}

/// The error of the unit's last start, or else the usual cause.
fn unit_error_or(facts: &Facts, usually: &str) -> String {
    facts.said.as_ref().map_or_else(|| usually.to_owned(), |message| format!("the unit reported `{message}`"))
}

/// If the unit failed, adds a reminder that its error must be resolved before the fix can work.
fn after_unit_error(facts: &Facts, fix: String) -> String {
    if facts.said.is_some() { format!("{fix} # after solving the cause above") } else { fix }
}

fn judge_inside(facts: &Facts, inside: &ContainerLookup) -> Option<Finding> {
    let message = describe_failure(&inside.answer)?;
    let (name, container) = (&facts.name, &inside.container);
    let symptom = format!("the container {container} cannot resolve {name}: {message}");
    // An earlier step showed that the resolver's address answers queries from the host, so a timeout in a
    // container points to a firewall.
    let ours = if inside.server == LINK_ADDRESS { Some(&inside.answer) } else { inside.behind.as_ref() };
    if let Some(Answer::Silent(_)) = ours {
        let kept = facts.firewall.kept().map_or_else(String::new, |how| format!("; after the fix, {how}"));
        return Some(Finding::error(
            symptom,
            format!(
                "this machine's firewall drops DNS queries from containers (queries from the machine itself are \
                 answered){kept}"
            ),
            facts.firewall.allow(),
        ));
    }
    let server = inside.server;
    if facts.podman {
        return Some(Finding::error(
            symptom,
            format!(
                "the container queries {server}; Podman gives containers {LINK_ADDRESS} only if `dns_servers` in \
                 containers.conf names it"
            ),
            format!(
                "{} && podman restart {container} # in a pod, stop and start the pod",
                podman::setup_command()
            ),
        ));
    }
    Some(Finding::error(
        symptom,
        format!(
            "the container still queries {server}, because it or Docker has not been restarted since Docker's DNS \
             setting changed"
        ),
        format!("systemctl restart docker.service && docker restart {container}"),
    ))
}

fn describe_failure(answer: &Answer) -> Option<String> {
    match answer {
        Answer::Found => None,
        Answer::Unknown => Some("no such name".to_owned()),
        Answer::Failed(reason) | Answer::Silent(reason) => Some(reason.clone()),
    }
}

#[cfg(test)]
mod tests {
    use corediscover_resolver::model::KEEP_SERVERS;
    use corediscover_resolver::model::firewall::Firewall;

    use super::{Answer, ContainerLookup, Facts, judge};

    fn facts() -> Facts {
        let inside = ContainerLookup {
            container: "cache".to_owned(),
            server: "169.254.53.1".parse().unwrap(),
            answer: Answer::Found,
            behind: None,
        };
        Facts {
            name: "consul.service.consul".to_owned(),
            runs: true,
            applied: true,
            agent: Answer::Found,
            resolver: Answer::Found,
            library: Ok(Answer::Found),
            for_containers: Some(Answer::Found),
            inside: Ok(inside),
            installed: true,
            docker: true,
            podman: false,
            wanted: true,
            told: true,
            said: None,
            firewall: Firewall::Iptables,
            unit: true,
            apply: "/opt/bin/corediscover resolved apply --dns-port 53".to_owned(),
            explain: "/opt/bin/corediscover explain consul".to_owned(),
        }
    }

    fn failed() -> Answer {
        Answer::Failed("refused".to_owned())
    }

    #[test]
    fn passes_when_every_step_resolves_the_name() {
        assert!(judge(&facts()).is_fine());
    }

    #[test]
    fn only_the_first_broken_step_is_reported() {
        for (broken, cause, fix) in [
            (Facts { runs: false, resolver: failed(), ..facts() }, "without it", KEEP_SERVERS),
            (
                Facts { applied: false, resolver: failed(), ..facts() },
                "is not configured",
                "systemctl restart corediscover-resolved",
            ),
            (
                Facts { agent: failed(), resolver: failed(), ..facts() },
                "is not running",
                "systemctl restart corediscover-agent",
            ),
            (
                Facts { agent: Answer::Unknown, resolver: Answer::Unknown, ..facts() },
                "ACLs hide the servers",
                "/opt/bin/corediscover explain consul",
            ),
            (
                Facts { resolver: Answer::Unknown, ..facts() },
                "another DNS server",
                "systemctl restart corediscover-resolved",
            ),
            (Facts { library: Ok(Answer::Unknown), ..facts() }, "/etc/resolv.conf", KEEP_SERVERS),
        ] {
            let found = judge(&broken);
            let [finding] = &found.findings[..] else { panic!("{found:?}") };
            assert!(finding.cause.contains(cause) && finding.fix.starts_with(fix), "{finding:?}");
        }
    }

    #[test]
    fn containers_are_checked_if_the_machine_itself_resolves_names() {
        let found = judge(&Facts { for_containers: Some(failed()), ..facts() });
        assert!(found.findings[0].symptom.starts_with("containers cannot resolve"), "{found:?}");
        let Ok(inside) = facts().inside else { panic!() };
        let found =
            judge(&Facts { inside: Ok(ContainerLookup { answer: Answer::Unknown, ..inside }), ..facts() });
        assert_eq!(found.findings[0].fix, "systemctl restart docker.service && docker restart cache");
        let found = judge(&Facts { inside: Err("no container runs".to_owned()), ..facts() });
        assert_eq!(found.not_checked, ["from inside a container: no container runs"]);
    }

    #[test]
    fn suggests_installing_a_missing_resolver() {
        let found = judge(&Facts { runs: false, installed: false, resolver: failed(), ..facts() });
        let [finding] = &found.findings[..] else { panic!("{found:?}") };
        assert_eq!(finding.symptom, "systemd-resolved is not installed");
        for part in [
            "/etc/systemd/resolved.conf.d",
            "apt-get install -y systemd-resolved libnss-resolve && systemctl restart corediscover-resolved.service",
        ] {
            assert!(finding.fix.contains(part), "{}", finding.fix);
        }
    }

    #[test]
    fn reports_containers_that_the_resolver_should_serve_but_does_not() {
        let unserved = Facts { for_containers: None, inside: Err("not configured".to_owned()), ..facts() };
        let found = judge(&unserved);
        let [finding] = &found.findings[..] else { panic!("{found:?}") };
        assert!(finding.symptom.starts_with("containers cannot resolve"), "{finding:?}");
        assert_eq!(finding.fix, "systemctl restart corediscover-resolved.service");
        let message = "error: dockerd runs with --dns; hint: take --dns out";
        let found = judge(&Facts { said: Some(message.to_owned()), ..unserved.clone() });
        assert!(
            found.findings[0].cause.contains(message) && found.findings[0].fix.contains(" # after"),
            "{found:?}"
        );
        // Serving containers is switched off, or there is no Docker.
        assert_eq!(judge(&Facts { wanted: false, ..unserved.clone() }).findings, []);
        assert_eq!(judge(&Facts { docker: false, ..unserved }).findings, []);
    }

    #[test]
    fn detects_lost_docker_dns_setting_even_if_old_containers_work() {
        let found = judge(&Facts { told: false, ..facts() });
        let [finding] = &found.findings[..] else { panic!("{found:?}") };
        assert!(finding.cause.contains("/etc/docker/daemon.json"), "{finding:?}");
        assert_eq!(
            finding.fix,
            "systemctl restart corediscover-resolved.service && systemctl restart docker.service"
        );
        // If Docker is missing, there are no containers to serve.
        let none = Facts { told: false, docker: false, inside: Err("no Docker".to_owned()), ..facts() };
        assert_eq!(judge(&none).findings, []);
    }

    #[test]
    fn advises_podmans_dns_setting_for_its_containers() {
        let server = "10.0.0.53".parse().unwrap();
        let inside = Ok(ContainerLookup { server, answer: Answer::Unknown, ..facts().inside.unwrap() });
        let found = judge(&Facts { inside, podman: true, docker: false, ..facts() });
        let [finding] = &found.findings[..] else { panic!("{found:?}") };
        assert!(finding.fix.contains(r#"dns_servers = ["169.254.53.1"]"#), "{finding:?}");
        assert!(!finding.fix.contains("docker"), "{finding:?}");
    }

    #[test]
    fn attributes_container_only_timeouts_to_the_firewall() {
        let Ok(inside) = facts().inside else { panic!() };
        let silent = Answer::Silent("no answer from 169.254.53.1:53".to_owned());
        let behind =
            Facts { inside: Ok(ContainerLookup { answer: silent.clone(), ..inside.clone() }), ..facts() };
        // In a user-defined network, containers query Docker's embedded DNS server, which forwards to our
        // resolver.
        let docker = "127.0.0.11".parse().unwrap();
        let queries_docker = |behind| Facts {
            inside: Ok(ContainerLookup { server: docker, answer: failed(), behind, ..inside.clone() }),
            ..facts()
        };
        for firewall in [Firewall::Ufw, Firewall::Iptables] {
            for behind in [behind.clone(), queries_docker(Some(silent.clone()))] {
                let found = judge(&Facts { firewall: firewall.clone(), ..behind });
                let [finding] = &found.findings[..] else { panic!("{found:?}") };
                assert!(finding.cause.contains("firewall") && finding.fix == firewall.allow(), "{finding:?}");
            }
        }
        let found = judge(&queries_docker(Some(Answer::Found)));
        assert!(found.findings[0].fix.starts_with("systemctl restart docker.service"), "{found:?}");
        // The local firewall is irrelevant for a container that uses another DNS server.
        let server = "10.0.0.2".parse().unwrap();
        let found = judge(&Facts {
            inside: Ok(ContainerLookup { server, answer: silent, ..inside.clone() }),
            ..facts()
        });
        assert!(found.findings[0].fix.starts_with("systemctl restart docker.service"), "{found:?}");
    }

    #[test]
    fn without_the_unit_the_fix_names_the_dns_port() {
        let found = judge(&Facts { applied: false, unit: false, ..facts() });
        assert_eq!(found.findings[0].fix, "/opt/bin/corediscover resolved apply --dns-port 53");
    }
}
