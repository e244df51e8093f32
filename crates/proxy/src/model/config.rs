//! Generates the configuration for HAProxy 2.4 or later.
//!
//! Backend names and URL prefixes contain only safe characters ([`super::tags`]). Other strings are quoted.
//!
//! When started as root, HAProxy binds its ports and then runs as user 65534. It uses no chroot, because the
//! unit or the container restricts its access to files.

use std::fmt::{self, Write as _};
use std::net::{IpAddr, Ipv6Addr, SocketAddr};

use super::acme::AcmeRules;
use super::build::{Build, IDLE_CLOSE};
use super::groups::{CLOSED, Kind, UNKNOWN};
use super::rules::HostHeader;
use super::runtime::{server, server_id};
use super::site::{Backend, Site};
use super::tags::Wire;
use super::weights::WEIGHT_DEFAULT;
use super::{Limits, Settings};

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
    config_with(site, settings, limits, process, build, None)
}

/// Like [`config_for`], with the rules for ACME.
pub(crate) fn config_with(
    site: &Site,
    settings: &Settings,
    limits: &Limits,
    process: &Process,
    build: Build,
    acme: Option<&AcmeRules>,
) -> String {
    let mut text = String::new();
    // Writing to a string cannot fail.
    let _infallible = write(&mut text, site, settings, limits, process, build, acme);
    text
}

fn write(
    text: &mut String,
    site: &Site,
    settings: &Settings,
    limits: &Limits,
    process: &Process,
    build: Build,
    acme: Option<&AcmeRules>,
) -> fmt::Result {
    global(text, limits, process, build)?;
    http(text, settings, limits, build, acme)?;
    site.lookups.write_port(text)?;
    forwarded(text, settings)?;
    routes(text, site, &quoted(&process.map))?;
    statistics(text, settings.stats)?;
    let (mut http, mut tcp) = (Vec::new(), Vec::new());
    for (name, backend) in &site.backends {
        match backend.kind {
            Kind::Http { strip } => http.push((name, backend, strip)),
            Kind::Tcp(port) => tcp.push((name, backend, port)),
        }
    }
    for (name, backend, strip) in http {
        writeln!(text, "\nbackend {name}")?;
        backend.rules.write_http(text, strip, &backend.slots)?;
        servers(text, backend)?;
    }
    if !tcp.is_empty() {
        let Limits { connect, .. } = limits;
        // The algorithm is named because HAProxy 3.3 changed its default to `random`. Clients of databases
        // keep idle connections, so the timeouts are HAProxy's maximum, and keepalives find the dead peers.
        write!(
            text,
            "\ndefaults\n    mode tcp\n    balance roundrobin\n    option redispatch 1\n    retries 3\n    timeout connect {connect}\n    \
             option tcpka\n    timeout client 24d\n    timeout server 24d\n"
        )?;
    }
    for (name, backend, port) in tcp {
        // Since 3.3, HAProxy rejects a frontend and a backend with the same name. A `listen` section acts as
        // both, so statistics and metrics show the same name for each side.
        writeln!(text, "\nlisten {name}")?;
        binds(text, settings, port, "")?;
        backend.rules.write_tcp(text)?;
        servers(text, backend)?;
    }
    Ok(())
}

fn global(text: &mut String, limits: &Limits, process: &Process, build: Build) -> fmt::Result {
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
         hard-stop-after 1h\n    \
         ssl-default-bind-options ssl-min-ver TLSv1.2\n",
        quoted(socket)
    )?;
    if *is_root {
        write!(text, "    uid {NOBODY}\n    gid {NOBODY}\n")?;
        if build.expects_chroot() {
            // This value means "no chroot". A real one needs CAP_SYS_CHROOT, which the unit and the container
            // lack; they restrict the file system themselves. Older versions would call chroot(2) and fail.
            writeln!(text, "    chroot /")?;
        }
    }
    Ok(())
}

fn http(
    text: &mut String,
    settings: &Settings,
    limits: &Limits,
    build: Build,
    acme: Option<&AcmeRules>,
) -> fmt::Result {
    let Limits { connect, client, server, .. } = limits;
    let resend = if settings.resends { " empty-response" } else { "" };
    let idle_close = if build.has_idle_close { format!("option {IDLE_CLOSE}\n    ") } else { String::new() };
    // `static-rr` would rebuild a table in quadratic time whenever a server is enabled or disabled.
    write!(
        text,
        "\ndefaults\n    \
         mode http\n    \
         balance roundrobin\n    \
         option forwardfor\n    \
         {idle_close}\
         option redispatch 1\n    \
         retries 3\n    \
         retry-on conn-failure{resend}\n    \
         timeout connect {connect}\n    \
         timeout client {client}\n    \
         timeout server {server}\n    \
         timeout tunnel 1h\n    \
         timeout http-keep-alive 10s\n    \
         timeout http-request 10s\n    \
         http-error status 503 content-type text/plain string \"No healthy instance of this service answers.\\n\"\n\
         \nfrontend http:\n"
    )?;
    let header = if settings.accept_proxy { " accept-proxy" } else { "" };
    binds(text, settings, settings.http_port, header)?;
    if let Some(certificate) = &settings.certificate {
        // The first certificate is the default for clients that name no host.
        let issued =
            acme.and_then(|acme| acme.directory.as_ref()).filter(|directory| *directory != certificate);
        let paths: String =
            [certificate].into_iter().chain(issued).map(|path| format!(" crt {}", quoted(path))).collect();
        binds(text, settings, settings.https_port, &format!(" ssl{paths} alpn h2,http/1.1{header}"))?;
    }
    if let Some(acme) = acme {
        acme.write(text, settings)?;
    }
    if settings.certificate.is_some() && settings.only_https {
        redirect(text, settings)?;
    }
    if settings.resends {
        writeln!(text, "    http-request disable-l7-retry unless METH_GET")?;
    }
    Ok(())
}

/// Writes the rules that redirect HTTP to HTTPS. HAProxy builds the new URL from the `Host` header, so the
/// port in that header is replaced first.
fn redirect(text: &mut String, settings: &Settings) -> fmt::Result {
    const REPLACE: &str = "    http-request replace-header host";
    const WITH_PORT: &str = "'^(.+):[0-9]+$'";
    const IF_PLAIN: &str = "unless { ssl_fc }";
    let port = settings.https_port;
    if port == HTTPS_PORT {
        writeln!(text, r"{REPLACE} {WITH_PORT} '\1' {IF_PLAIN}")?;
    } else if settings.http_port == HTTP_PORT {
        writeln!(text, r"{REPLACE} {WITH_PORT} '\1' {IF_PLAIN}")?;
        writeln!(text, r"{REPLACE} '^(.+)$' '\1:{port}' {IF_PLAIN}")?;
    } else {
        // A request without a port was sent to port 80 of a load balancer or port mapping, which presumably
        // forwards port 443 too. Its header stays as it is.
        writeln!(text, r"{REPLACE} {WITH_PORT} '\1:{port}' {IF_PLAIN}")?;
    }
    writeln!(text, "    http-request redirect scheme https {IF_PLAIN}")
}

/// Writes the `X-Forwarded-*` headers. Values that are the same for all requests are written as constants, to
/// avoid a lookup per request.
fn forwarded(text: &mut String, settings: &Settings) -> fmt::Result {
    const SET: &str = "    http-request set-header X-Forwarded";
    if settings.certificate.is_some() {
        write!(text, "{SET}-Proto http unless {{ ssl_fc }}\n{SET}-Proto https if {{ ssl_fc }}\n")?;
    } else {
        writeln!(text, "{SET}-Proto http")?;
    }
    if settings.certificate.is_some() || settings.accept_proxy {
        writeln!(text, "{SET}-Port %[dst_port]")
    } else {
        writeln!(text, "{SET}-Port {}", settings.http_port)
    }
}

/// Writes the routing rules that end the HTTP frontend, and the backends for requests that reach no service.
fn routes(text: &mut String, site: &Site, map: &str) -> fmt::Result {
    site.lookups.write(text, map)?;
    write!(
        text,
        "    default_backend {UNKNOWN}\n\
         \nbackend {UNKNOWN}\n    \
         http-request return status 404 content-type text/plain string \"No service has this name.\\n\"\n\
         \nbackend {CLOSED}\n    \
         http-request return status 403 content-type text/plain string \"This service is closed. The proxy's log has the reason.\\n\"\n"
    )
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

fn binds(text: &mut String, settings: &Settings, port: u16, options: &str) -> fmt::Result {
    for ip in &settings.bind {
        let address = SocketAddr::new(*ip, port);
        // As in other programs, `::` also listens on IPv4.
        let both = if *ip == IpAddr::V6(Ipv6Addr::UNSPECIFIED) { " v4v6" } else { "" };
        writeln!(text, "    bind {address}{both}{options}")?;
    }
    Ok(())
}

fn servers(text: &mut String, backend: &Backend) -> fmt::Result {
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
             bind [::]:443 v4v6 ssl crt '/etc/it'\\''s.pem' alpn h2,http/1.1 accept-proxy\n    \
             http-request replace-header host '^(.+):[0-9]+$' '\\1' unless { ssl_fc }\n    \
             http-request redirect scheme https unless { ssl_fc }\n",
        );
        assert_eq!(quoted("a b"), "'a b'");
    }
}
