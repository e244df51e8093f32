//! Generates the configuration for HAProxy 2.4 or later.
//!
//! Backend names and URL prefixes contain only safe characters ([`super::tags`]). Other strings are quoted.
//!
//! When started as root, HAProxy binds its ports and then runs as user 65534. It uses no chroot, because the
//! unit or the container restricts its access to files.

use std::collections::BTreeSet;
use std::fmt::{self, Write as _};
use std::net::{IpAddr, Ipv6Addr, SocketAddr};

use super::acme::AcmeRules;
use super::build::Build;
use super::client_address::Source;
use super::groups::Kind;
use super::rules::HostHeader;
use super::runtime::{server, server_id};
use super::site::{Backend, Site};
use super::tags::Wire;
use super::weights::WEIGHT_DEFAULT;
use super::{Limits, Preferences, Settings, forwarding};

/// Placeholder address for empty server slots. Nothing is sent there.
const NOWHERE: &str = "127.0.0.1:1";
/// File descriptors that HAProxy needs in addition to two per connection: listening sockets and pipes between
/// its threads.
const OTHER_FILES: u64 = 100;
/// The user and group that HAProxy drops to when started as root. `nobody` is given by number, because an
/// image may not define it.
const NOBODY: u32 = 65_534;
/// The ports that a URL implies if it has none.
pub(super) const HTTP_PORT: u16 = 80;
pub(super) const HTTPS_PORT: u16 = 443;

/// Process-level settings of HAProxy.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Process {
    /// Path of its admin socket.
    pub socket: String,
    /// Path of the URL map file.
    pub map: String,
    /// Whether it is started as root.
    pub is_root: bool,
    /// Its limit on open files.
    pub files_max: u64,
    /// Owner and group of the socket, if they differ from those of the process.
    pub owner: Option<(u32, u32)>,
}

/// Generates the map file, which maps URL prefixes to backends.
pub fn map(site: &Site) -> String {
    site.urls.iter().map(|(url, backend)| format!("{url} {backend}\n")).collect()
}

/// Generates the configuration file for a site and [`Build::OLDEST`]. Later versions accept it too.
pub fn config(site: &Site, settings: &Settings, limits: &Limits, process: &Process) -> String {
    config_for(site, settings, limits, process, Build::OLDEST)
}

/// Generates the configuration file for a site and a particular build of HAProxy.
pub fn config_for(
    site: &Site,
    settings: &Settings,
    limits: &Limits,
    process: &Process,
    build: Build,
) -> String {
    config_with(site, settings, limits, process, build, &Extras::default())
}

/// The inputs of a configuration that only a running proxy has.
#[derive(Debug, Clone, Default)]
pub(crate) struct Extras {
    pub(crate) acme: Option<AcmeRules>,
    pub(crate) preferences: Preferences,
    /// The ports that are also opened for IPv6.
    pub(crate) ipv6_ports: BTreeSet<u16>,
}

/// All inputs of a configuration.
pub(super) struct Inputs<'a> {
    pub(super) site: &'a Site,
    pub(super) settings: &'a Settings,
    pub(super) limits: &'a Limits,
    pub(super) process: &'a Process,
    pub(super) build: Build,
    pub(super) extras: &'a Extras,
}

/// Like [`config_for`], with all inputs.
pub(crate) fn config_with(
    site: &Site,
    settings: &Settings,
    limits: &Limits,
    process: &Process,
    build: Build,
    extras: &Extras,
) -> String {
    let mut text = String::new();
    // Writing to a string cannot fail.
    let _infallible = Inputs { site, settings, limits, process, build, extras }.write(&mut text);
    text
}

/// The addresses on which a configuration listens.
pub(crate) fn listeners(config: &str) -> BTreeSet<SocketAddr> {
    config
        .lines()
        .filter_map(|line| line.strip_prefix("    bind ")?.split(' ').next()?.parse().ok())
        .collect()
}

impl Inputs<'_> {
    fn write(&self, text: &mut String) -> fmt::Result {
        self.write_global(text)?;
        self.write_frontend(text)?;
        statistics(text, self.settings.stats)?;
        let mut tcp = Vec::new();
        for (name, backend) in &self.site.backends {
            match backend.kind {
                Kind::Http { strip } => self.write_http_backend(text, name, backend, strip)?,
                Kind::Tcp(port) => tcp.push((name, backend, port)),
            }
        }
        if !tcp.is_empty() {
            let Limits { connect, .. } = self.limits;
            // The algorithm is named because HAProxy 3.3 changed its default to `random`. Clients of databases
            // keep idle connections, so the timeouts are HAProxy's maximum, and keepalives find the dead peers.
            write!(
                text,
                "\ndefaults\n    mode tcp\n    balance roundrobin\n    option redispatch 1\n    retries 3\n    timeout connect {connect}\n    \
                 option tcpka\n    timeout client 24d\n    timeout server 24d\n"
            )?;
        }
        tcp.into_iter().try_for_each(|(name, backend, port)| self.write_port(text, name, backend, port))
    }

    fn write_http_backend(
        &self,
        text: &mut String,
        name: &str,
        backend: &Backend,
        strip: usize,
    ) -> fmt::Result {
        let rules = &backend.rules;
        writeln!(text, "\nbackend {name}")?;
        // A restriction also applies to the forwarded addresses, so it precedes their removal.
        rules.write_access(text)?;
        if rules.replaces_forwarded {
            forwarding::write_replacement(text, self.settings)?;
        }
        // If an instance closes a reused connection without a response, HAProxy tells an HTTP/2 client that the request
        // was never processed, and the client repeats it. Plain HTTP accepts HTTP/2 too, but few clients try that.
        let expects_http2 =
            self.offers_http2() || (rules.replaces_forwarded && self.extras.preferences.http2 != Some(false));
        if expects_http2 && self.build.can_prevent_repeats() && !backend.has_wire(Wire::Http2) {
            writeln!(text, "    option http-server-close")?;
        }
        rules.write_http(text, strip, &backend.slots)?;
        servers(text, backend)
    }

    fn write_port(&self, text: &mut String, name: &str, backend: &Backend, port: u16) -> fmt::Result {
        if matches!(backend.rules.source, Source::Client { .. }) {
            writeln!(text, "\nbackend {name}")?;
            return servers(text, backend);
        }
        // Since 3.3, HAProxy rejects a frontend and a backend with the same name. A `listen` section acts as
        // both, so statistics and metrics show the same name for each side.
        writeln!(text, "\nlisten {name}")?;
        self.write_binds(text, port, "")?;
        backend.rules.write_tcp(text)?;
        for (direct, (_, condition)) in
            self.direct_backends(backend.kind).filter(|(_, (main, _))| *main == name)
        {
            writeln!(text, "    use_backend {direct} if {condition}")?;
        }
        servers(text, backend)
    }

    /// The direct backends of one kind, each with the result of [`Source::precedence`].
    pub(super) fn direct_backends(&self, kind: Kind) -> impl Iterator<Item = (&String, (&str, String))> {
        let alike = self.site.backends.iter().filter(move |(_, backend)| backend.kind == kind);
        alike.filter_map(|(name, backend)| Some((name, backend.rules.source.precedence(name)?)))
    }

    pub(super) fn write_binds(&self, text: &mut String, port: u16, options: &str) -> fmt::Result {
        for ip in &self.settings.bind {
            let address = SocketAddr::new(*ip, port);
            // As in other programs, `::` also listens on IPv4.
            let both = if *ip == IpAddr::V6(Ipv6Addr::UNSPECIFIED) { " v4v6" } else { "" };
            writeln!(text, "    bind {address}{both}{options}")?;
        }
        // A socket for both families would write IPv4 clients as `::ffff:ADDRESS` in headers.
        if self.extras.ipv6_ports.contains(&port) {
            writeln!(text, "    bind [::]:{port} v6only{options}")?;
        }
        Ok(())
    }

    fn write_global(&self, text: &mut String) -> fmt::Result {
        let Self { site, limits, process, build, .. } = self;
        let Process { socket, is_root, owner, files_max, .. } = process;
        let connections = u64::from(limits.connections).min(files_max.saturating_sub(OTHER_FILES) / 2).max(1);
        let owner = owner.map_or_else(String::new, |(user, group)| format!(" uid {user} gid {group}"));
        write!(
            text,
            "# Written by `corediscover proxy`, which replaces it when services come or go.\n\
         global\n    \
         stats socket {}{owner} mode 600 level admin expose-fd listeners\n    \
         maxconn {connections}\n    \
         no strict-limits\n    \
         ssl-default-bind-options ssl-min-ver TLSv1.2\n",
            quoted(socket)
        )?;
        if *is_root {
            write!(text, "    uid {NOBODY}\n    gid {NOBODY}\n")?;
            if site.backends.values().any(|backend| matches!(backend.rules.source, Source::Client { .. })) {
                writeln!(text, "    setcap cap_net_raw")?;
            }
            if build.expects_chroot() {
                // This value means "no chroot". A real one needs CAP_SYS_CHROOT, which the unit and the container
                // lack; they restrict the file system themselves. Older versions would call chroot(2) and fail.
                writeln!(text, "    chroot /")?;
            }
        }
        Ok(())
    }
}

fn statistics(text: &mut String, address: SocketAddr) -> fmt::Result {
    write!(
        text,
        "\nfrontend statistics:\n    \
         bind {address}\n    \
         stats enable\n    \
         stats uri /\n    \
         stats refresh 5s\n    \
         stats show-legends\n\
         .if feature(PROMEX)\n    \
         http-request use-service prometheus-exporter if {{ path /metrics }}\n\
         .endif\n"
    )
}

fn servers(text: &mut String, backend: &Backend) -> fmt::Result {
    backend.rules.source.write(text)?;
    for (number, slot) in backend.slots.iter().enumerate() {
        let mut options = String::from(match slot.wire {
            Wire::Plain => "",
            Wire::Http2 => " proto h2",
            Wire::Tls => " ssl verify none",
            Wire::ProxyHeader => " send-proxy",
        });
        if let (Wire::Tls, Some(HostHeader::Fixed(host))) = (slot.wire, &backend.rules.rewrite.host) {
            write!(options, " sni str({})", host.split(':').next().unwrap_or(host))?;
        }
        if slot.weight != WEIGHT_DEFAULT {
            write!(options, " weight {}", slot.weight)?;
        }
        // HAProxy compares the name of each server that has no id with the names of all others.
        let (name, id) = (server(number), server_id(number));
        match &slot.holds {
            Some((_, address)) => writeln!(text, "    server {name} {address} id {id}{options}")?,
            None => writeln!(text, "    server {name} {NOWHERE} id {id}{options} disabled")?,
        }
    }
    Ok(())
}

/// Quotes a word so that none of its characters is special.
pub(super) fn quoted(word: &str) -> String {
    format!("'{}'", word.replace('\'', "'\\''"))
}

#[cfg(test)]
mod tests {
    use super::{Process, config, map, quoted};
    use crate::model::tests::{instance, services, settings, tagged};
    use crate::model::{Limits, Settings, Site, groups};

    fn written(settings: &Settings, is_root: bool) -> (String, String) {
        let database = tagged(&["urlprefix-:5432 proto=tcp pxyproto=true", "urlprefix-a.b/x/y strip=/x"]);
        let all = services(&[("web", vec![instance("m1:web:80", 32768)]), ("db", vec![database])]);
        let site = Site::new(&groups(&all, settings).groups);
        let process = Process {
            socket: "/run/a/1.sock".to_owned(),
            map: "/run/a/1.map".to_owned(),
            is_root,
            files_max: 1024,
            owner: is_root.then_some((7, 8)),
        };
        (config(&site, settings, &Limits::default(), &process), map(&site))
    }

    #[track_caller]
    fn has(text: &str, part: &str) {
        assert!(text.contains(part), "`{part}` is not in: {text}");
    }

    #[test]
    fn backend_has_its_instances_and_free_slots() {
        let (text, map) = written(&settings(), false);
        assert_eq!(map, "a.b./x/y/ a.b:x:y\ndb-80. db\ndb. db\nweb-80. web\nweb. web\n");
        for part in [
            "\n    maxconn 462\n",
            "\n    stats socket '/run/a/1.sock' mode 600 level admin expose-fd listeners\n",
            "\nfrontend http:\n    bind 0.0.0.0:80\n    http-request disable-l7-retry unless METH_GET\n",
            "\nbackend web\n    server s1 10.0.0.1:32768 id 1\n    server s2 127.0.0.1:1 id 2 disabled\n    server s3 127.0.0.1:1 id 3 disabled\n",
            "\nbackend a.b:x:y\n    http-request set-path /%[path,bytes(3)]\n    server s1 10.0.0.1:80 id 1\n",
            "\nlisten tcp:5432\n    bind 0.0.0.0:5432\n    server s1 ",
            "\n    server s1 10.0.0.1:80 id 1 send-proxy\n    server s2 127.0.0.1:1 id 2 send-proxy disabled\n",
            "\n    option forwardfor\n    option idle-close-on-response\n    option redispatch 1\n",
            "\nfrontend statistics:\n    bind 127.0.0.1:1936\n",
        ] {
            has(&text, part);
        }
        assert!(!text.contains("\n    uid ") && !text.contains(" ssl crt "), "{text}");
    }

    #[test]
    fn a_certificate_opens_the_port_for_https() {
        let settings = Settings {
            certificate: Some("/etc/it's.pem".to_owned()),
            only_https: true,
            accept_proxy: true,
            bind: vec!["::".parse().unwrap()],
            ..settings()
        };
        let (text, _) = written(&settings, true);
        has(&text, "'/run/a/1.sock' uid 7 gid 8 mode 600 ");
        has(&text, "\n    uid 65534\n    gid 65534\n\ndefaults\n");
        has(
            &text,
            "\n    bind [::]:80 v4v6 accept-proxy\n    \
             bind [::]:443 v4v6 ssl crt '/etc/it'\\''s.pem' alpn http/1.1 accept-proxy\n    \
             http-request replace-header host '^(.+):[0-9]+$' '\\1' unless { ssl_fc }\n    \
             http-request redirect scheme https unless { ssl_fc }\n",
        );
        assert_eq!(quoted("a b"), "'a b'");
    }
}
