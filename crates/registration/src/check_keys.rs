//! Finds `SERVICE_CHECK_*` keys that have no effect. A service without a check counts as healthy, so such a
//! mistake would otherwise go unnoticed until the service fails.

use corediscover_base::container::facts::{Facts, Port};

use crate::metadata::{Metadata, PREFIX, applies_to, entries, misspelt, unscoped};
use crate::mistake::{KINDS, Mistake, SETTINGS};
use crate::remark::Remark;
use crate::service::DesiredService;

/// A key within this edit distance of a known key is taken for a misspelling of it.
const DISTANCE_MAX: usize = 2;

/// Returns a remark for each key that seems to be meant for a check of the container's `services`, but is
/// ignored.
pub(crate) fn unused(facts: &Facts, services: &[(Port, DesiredService)]) -> Vec<Remark> {
    if services.is_empty() {
        return Vec::new();
    }
    // `SERVICE_CHECK_TCP=false` and an empty value switch a check off on purpose.
    let is_forgotten = |port: &Port| !Metadata::of(facts, *port).iter().any(|(key, _)| KINDS.contains(&key));
    let unchecked: Vec<Port> = services.iter().map(|(port, _)| *port).filter(is_forgotten).collect();
    let mistake = |key: &str| {
        let (scope, name) = unscoped(key);
        let name = name.to_ascii_lowercase();
        let applies = |port: &Port| applies_to(key, *port);
        if KINDS.contains(&name.as_str()) {
            let has_port = facts.exposed.iter().chain(facts.published.keys()).any(applies);
            unchecked.first().filter(|_| !has_port).copied().map(Mistake::OtherPort)
        } else if SETTINGS.contains(&name.as_str()) {
            (unchecked.len() == services.len() && unchecked.iter().any(applies)).then_some(Mistake::NoCheck)
        } else if let Some(meant) = similar(&name) {
            Some(Mistake::Misspelt(format!("{PREFIX}{scope}{}", meant.to_ascii_uppercase())))
        } else {
            name.starts_with("check_").then_some(Mistake::Unknown)
        }
    };
    let set = entries(facts).filter(|(_, value)| !value.is_empty());
    let mut found: Vec<(String, Mistake)> =
        set.filter_map(|(key, _)| Some((format!("{PREFIX}{key}"), mistake(key)?))).collect();
    for (key, _) in misspelt(facts) {
        let (_, name) = unscoped(&key[PREFIX.len()..]);
        if KINDS.iter().chain(&SETTINGS).any(|known| known.eq_ignore_ascii_case(name)) {
            found.push((key.to_owned(), Mistake::Misspelt(key.to_ascii_uppercase())));
        }
    }
    // Any other mistake is the likely reason why there is no check.
    if found.iter().any(|(_, mistake)| *mistake != Mistake::NoCheck) {
        found.retain(|(_, mistake)| *mistake != Mistake::NoCheck);
    }
    found.into_iter().map(|(key, mistake)| Remark::CheckKey { key, mistake }).collect()
}

/// Returns the known key that `name` most resembles.
fn similar(name: &str) -> Option<&'static str> {
    let known =
        KINDS.into_iter().chain(SETTINGS).filter(|known| known.len().abs_diff(name.len()) <= DISTANCE_MAX);
    let (distance, nearest) = known.map(|known| (strsim::osa_distance(name, known), known)).min()?;
    (distance <= DISTANCE_MAX).then_some(nearest)
}

#[cfg(test)]
mod tests {
    use corediscover_base::container::facts::{Binding, Facts};

    use crate::{Rules, read};

    #[test]
    fn check_keys_without_effect_are_reported_with_a_fix() {
        let rules = Rules { machine_address: Some("10.0.0.1".to_owned()), ..Rules::default() };
        for (keys, want) in [
            ("SERVICE_80_CHECK_HTPP=/", "rename it to `SERVICE_80_CHECK_HTTP`"),
            ("SERVICE_CHECK_HTPP=/ SERVICE_CHECK_INTERVAL=5s", "rename it to `SERVICE_CHECK_HTTP`"),
            ("SERVICE_80-90_tcp_CHEK_TCP=1", "rename it to `SERVICE_80-90_tcp_CHECK_TCP`"),
            ("SERVICE_CHECK_TCP=1 SERVICE_CHECK_INTERVALL=5s", "rename it to `SERVICE_CHECK_INTERVAL`"),
            ("service_80_check_http=/", "rename it to `SERVICE_80_CHECK_HTTP`"),
            ("SERVICE_CHECK_ENDPOINT=/", "use one of CHECK_HTTP, CHECK_HTTPS, "),
            ("SERVICE_8000_CHECK_HTTP=/", "use the port inside the container, such as 80"),
            ("SERVICE_CHECK_INTERVAL=5s", "no key defines a check"),
            ("SERVICE_80_CHECK_HTTP=/ SERVICE_443_CHECK_HTTPS=/ SERVICE_check_timeout=1s", ""),
            ("SERVICE_CHECK_TCP=false SERVICE_CHECK_INTERVAL=5s", ""),
            ("SERVICE_CHECK_HTPP= SERVICE_CACHE_TTL=5 SERVICE_CHECKOUT=1 service_name=a", ""),
        ] {
            let binding = Binding { address: String::new(), port: 8000 };
            let facts = Facts {
                image: "web".to_owned(),
                environment: keys.split(' ').map(str::to_owned).collect(),
                published: [("80/tcp".parse().unwrap(), vec![binding])].into(),
                ..Facts::default()
            };
            let reading = read(&facts, &rules);
            let remarks: Vec<String> = reading.remarks.iter().map(ToString::to_string).collect();
            assert_eq!(reading.services.len(), 1, "{keys}");
            assert_eq!(remarks.len(), usize::from(!want.is_empty()), "{keys}: {remarks:?}");
            assert!(remarks.concat().contains(want), "{keys}: {remarks:?}");
        }
    }
}
