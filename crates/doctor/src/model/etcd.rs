//! Checks that each etcd endpoint responds, that the versions match, and that all machines use the same key
//! space (v2 or v3).

use corediscover_base::shell::quote;

use super::{Check, Finding};

pub const NAME: &str = "etcd";

/// The result of probing one etcd endpoint.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Endpoint {
    pub url: String,
    /// Its etcd version, or the reason why it did not respond.
    pub version: Result<String, String>,
    /// Whether it is on this machine.
    pub here: bool,
}

/// This cluster's entries in etcd's v2 and v3 key spaces, which are separate.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Spaces {
    /// The key space that this machine uses: `v2` or `v3`.
    pub used: String,
    /// Description of the entries under the prefix in the other key space: a bootstrap certificate or claims.
    pub foreign: Option<String>,
    /// The command that removes the certificate from the other key space.
    pub removal: String,
    /// Whether the cluster has formed, in which case those entries cannot bootstrap a second cluster.
    pub formed: bool,
}

/// Inputs to the etcd check.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Facts {
    pub endpoints: Vec<Endpoint>,
    /// The key spaces, or why they could not be read.
    pub spaces: Result<Spaces, String>,
    /// The etcd unit on this machine.
    pub unit: Option<String>,
}

/// Reports unresponsive endpoints, version mismatches, and entries in the unused key space.
pub fn judge(facts: &Facts) -> Check {
    if facts.endpoints.is_empty() {
        return Check::not_checked(NAME, "no etcd endpoint is known; pass --etcd");
    }
    let responding = facts.endpoints.iter().filter(|endpoint| endpoint.version.is_ok()).count();
    let mut findings = Vec::new();
    for endpoint in &facts.endpoints {
        let Err(why) = &endpoint.version else { continue };
        let symptom = format!("etcd at {} does not respond: {why}", endpoint.url);
        let fix = fix(endpoint, facts);
        findings.push(if responding == 0 {
            Finding::error(symptom, "no etcd endpoint responds: machines that start now cannot join", fix)
        } else {
            Finding::warning(
                symptom,
                "the other endpoints still respond, but if one more fails, etcd may lose its quorum",
                fix,
            )
        });
    }
    let mut versions: Vec<&String> =
        facts.endpoints.iter().filter_map(|endpoint| endpoint.version.as_ref().ok()).collect();
    versions.sort();
    versions.dedup();
    if let [one, .., other] = versions[..] {
        findings.push(Finding::warning(
            format!("the endpoints run different etcd versions: {one} and {other}"),
            "an upgrade is in progress, or they belong to different etcd clusters",
            facts
                .endpoints
                .iter()
                .map(|endpoint| format!("curl -sS {}", quote(&format!("{}/version", endpoint.url))))
                .collect::<Vec<_>>()
                .join("; "),
        ));
    }
    match &facts.spaces {
        Ok(spaces) => {
            findings.extend(two_spaces(spaces));
            Check::of(NAME, findings)
        }
        Err(_) if responding == 0 => Check::of(NAME, findings),
        Err(why) => Check::of(NAME, findings).but_not(format!("the key spaces: {why}")),
    }
}

fn fix(endpoint: &Endpoint, facts: &Facts) -> String {
    match (&facts.unit, endpoint.here) {
        (Some(unit), true) => format!("systemctl restart {}", quote(unit)),
        (None, true) => "apt-get install -y etcd-server && systemctl enable --now etcd.service".to_owned(),
        (unit, false) => {
            let unit = quote(unit.as_deref().unwrap_or("etcd.service"));
            let host = endpoint.url.rsplit("://").next().unwrap_or(&endpoint.url);
            format!("systemctl restart {unit} # on {host}")
        }
    }
}

fn two_spaces(spaces: &Spaces) -> Option<Finding> {
    let foreign = spaces.foreign.as_ref()?;
    let symptom = format!(
        "this cluster uses etcd's {} key space, but the other key space contains {foreign}",
        spaces.used
    );
    let cause = "some machines use a different --etcd-api, or etcd was upgraded from 2 to 3";
    Some(if spaces.formed {
        Finding::warning(symptom, cause, &spaces.removal)
    } else {
        Finding::error(symptom, cause, &spaces.removal)
    })
}

#[cfg(test)]
mod tests {
    use super::{Endpoint, Facts, Spaces, judge};
    use crate::model::Level;

    fn endpoint(url: &str, version: Result<&str, &str>, here: bool) -> Endpoint {
        Endpoint { url: url.to_owned(), version: version.map(str::to_owned).map_err(str::to_owned), here }
    }

    fn facts(endpoints: Vec<Endpoint>) -> Facts {
        let spaces = Spaces {
            used: "v3".to_owned(),
            foreign: None,
            removal: "ETCDCTL_API=2 etcdctl rm /c".to_owned(),
            formed: false,
        };
        Facts { endpoints, spaces: Ok(spaces), unit: Some("etcd.service".to_owned()) }
    }

    #[test]
    fn passes_when_endpoints_run_the_same_version() {
        let both =
            vec![endpoint("http://a:1", Ok("3.4.0"), true), endpoint("http://b:1", Ok("3.4.0"), false)];
        assert!(judge(&facts(both)).is_fine());
    }

    #[test]
    fn one_endpoint_down_is_a_warning_and_all_down_an_error() {
        let one =
            vec![endpoint("http://a:1", Ok("3.4.0"), true), endpoint("http://b:1", Err("refused"), false)];
        let found = judge(&facts(one));
        assert_eq!(found.findings[0].level, Level::Warning);
        assert_eq!(found.findings[0].fix, "systemctl restart etcd.service # on b:1");
        let found = judge(&facts(vec![endpoint("http://a:1", Err("refused"), true)]));
        assert_eq!(found.findings[0].level, Level::Error);
        assert_eq!(found.findings[0].symptom, "etcd at http://a:1 does not respond: refused");
        assert_eq!(found.findings[0].fix, "systemctl restart etcd.service");
    }

    #[test]
    fn different_versions_are_reported() {
        let both =
            vec![endpoint("http://a:1", Ok("3.4.0"), true), endpoint("http://b:1", Ok("2.3.0"), false)];
        assert_eq!(
            judge(&facts(both)).findings[0].symptom,
            "the endpoints run different etcd versions: 2.3.0 and 3.4.0"
        );
    }

    #[test]
    fn reports_entries_in_the_other_key_space() {
        let mut facts = facts(vec![endpoint("http://a:1", Ok("3.4.0"), true)]);
        let Ok(spaces) = facts.spaces.clone() else { panic!() };
        facts.spaces = Ok(Spaces { foreign: Some("a certificate".to_owned()), ..spaces.clone() });
        let found = judge(&facts);
        assert_eq!(
            (found.findings[0].level, &*found.findings[0].fix),
            (Level::Error, "ETCDCTL_API=2 etcdctl rm /c")
        );
        facts.spaces = Ok(Spaces { foreign: Some("a certificate".to_owned()), formed: true, ..spaces });
        assert_eq!(judge(&facts).findings[0].level, Level::Warning);
    }

    #[test]
    fn skips_check_without_endpoints() {
        assert!(judge(&facts(Vec::new())).not_checked[0].contains("--etcd"));
    }
}
