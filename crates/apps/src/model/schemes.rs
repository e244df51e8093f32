//! Decides whether the URL of a route begins with `https`.

use corediscover_catalog::acme::{HostName, LETS_ENCRYPT, ProxyFlags, Report, State};

/// No public CA issues certificates in these top-level domains.
const PRIVATE_DOMAINS: [&str; 11] =
    ["arpa", "consul", "corp", "example", "home", "internal", "invalid", "lan", "local", "localhost", "test"];

/// The cluster's certificates, and those that it will order.
#[derive(Debug, Clone, Default)]
pub struct Schemes {
    report: Report,
    /// Whether the command adds the names of its routes to the ACME settings.
    requests_names: bool,
}

impl Schemes {
    pub fn new(report: Report) -> Self {
        Self { report, requests_names: false }
    }

    /// The schemes after a deployment, which requests a certificate for each exact host name.
    #[must_use]
    pub fn after_deployment(self) -> Self {
        Self { requests_names: true, ..self }
    }

    pub fn has_own_certificate(&self, name: &HostName) -> bool {
        ProxyFlags { own_names: self.report.own_names.clone(), ..ProxyFlags::default() }
            .has_own_certificate(name)
    }

    /// Whether the cluster's CA would refuse the name.
    pub fn is_private(&self, name: &HostName) -> bool {
        self.report.settings.directory.as_str() == LETS_ENCRYPT
            && name.as_str().rsplit('.').next().is_some_and(|top| PRIVATE_DOMAINS.contains(&top))
    }

    fn is_https(&self, host: &str) -> bool {
        let Report { settings, has_proxy, own_names, certificates, .. } = &self.report;
        // Only the operator's own certificates have wildcards.
        let Ok(name) = host.parse::<HostName>() else { return own_names.contains(host) };
        // A name without a dot, such as the placeholder for a machine's address, is never public.
        let is_ordered = *has_proxy
            && host.contains('.')
            && settings.is_on()
            && (self.requests_names || settings.covers(&name))
            && !self.is_private(&name);
        is_ordered
            || self.has_own_certificate(&name)
            || certificates.get(&name).is_some_and(|view| view.state == State::Valid)
    }

    /// Changes the URLs among these endpoints. The others are plain ports, which have no scheme.
    pub fn correct<'a>(&self, endpoints: impl Iterator<Item = &'a mut String>) {
        for endpoint in endpoints {
            let host = endpoint.strip_prefix("http://").and_then(|rest| rest.split('/').next());
            if host.is_some_and(|host| self.is_https(host)) {
                endpoint.insert("http".len(), 's');
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use corediscover_catalog::acme::{Report, Settings, SettingsChange};

    use super::Schemes;

    const ENDPOINTS: [&str; 7] = [
        "http://shop.example.com/api",
        "http://other.example.org/",
        "http://shop.internal/",
        "http://*.own.example.net/",
        "http://a.own.example.net/",
        "http://ANY-MACHINE/",
        "port 443/tcp on every machine",
    ];

    fn secured(schemes: &Schemes) -> Vec<String> {
        let mut endpoints = ENDPOINTS.map(str::to_owned);
        schemes.correct(endpoints.iter_mut());
        endpoints.into_iter().filter(|endpoint| !ENDPOINTS.contains(&endpoint.as_str())).collect()
    }

    #[test]
    fn own_certificates_apply_without_acme() {
        std::assert_matches!(secured(&Schemes::default().after_deployment())[..], []);
        let report = Report { own_names: ["*.own.example.net".to_owned()].into(), ..Report::default() };
        assert_eq!(
            secured(&Schemes::new(report)),
            ["https://*.own.example.net/", "https://a.own.example.net/"]
        );
    }

    #[test]
    fn name_is_https_before_its_order_has_finished_unless_the_ca_would_refuse_it() {
        let change =
            SettingsChange { domains: ["example.com".parse().unwrap()].into(), ..SettingsChange::default() };
        let schemes = Schemes::new(Report {
            settings: Settings::default().with(&change),
            has_proxy: true,
            ..Report::default()
        });
        assert_eq!(secured(&schemes), ["https://shop.example.com/api"]);
        assert_eq!(
            secured(&schemes.after_deployment()),
            ["https://shop.example.com/api", "https://other.example.org/", "https://a.own.example.net/"]
        );
    }
}
