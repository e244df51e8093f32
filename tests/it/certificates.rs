//! Tests certificates and TLS servers that `openssl` makes: old formats, unusual keys and self-signed certificates.

use std::net::{Ipv4Addr, TcpStream};
use std::process::Stdio;

use serde_json::json;

use crate::checks::expect;
use crate::support::machine::{Machine, TIMEOUT, formed};
use crate::support::{Running, bare_command, decode_output, eventually, loopback, shell};

const P256: &str = "ec -pkeyopt ec_paramgen_curve:P-256";
const P521: &str = "ec -pkeyopt ec_paramgen_curve:P-521";
const UNKNOWN: &str = "x509: certificate signed by unknown authority";

/// A directory with certificates. The certificate `NAME.pem` has the private key `NAME.key`.
struct Files(tempfile::TempDir);

impl Files {
    fn new() -> Self {
        Self(tempfile::tempdir().unwrap())
    }

    fn path(&self, name: &str) -> String {
        self.0.path().join(name).display().to_string()
    }

    fn output(&self, line: &str) -> (i32, String, String) {
        decode_output(&shell(self.0.path(), line).output().unwrap())
    }

    #[track_caller]
    fn run(&self, line: &str) {
        let (code, printed, errors) = self.output(line);
        assert_eq!(code, 0, "{line}: {printed}{errors}");
    }

    /// Makes a self-signed certificate for `web.test`. OpenSSL marks it as a CA.
    fn self_signed(&self, name: &str, key: &str) {
        self.run(&format!(
            "openssl req -x509 -newkey {key} -nodes -subj /CN={name} -addext subjectAltName=DNS:web.test \
             -keyout {name}.key -out {name}.pem"
        ));
    }

    /// Makes an X.509 version 1 certificate. The fixture is needed because OpenSSL 3.2 and later write version 3.
    fn version_1(&self, name: &str) {
        let fixture = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/fixtures/x509-version-1/web");
        self.run(&format!("cp '{fixture}.pem' {name}.pem; install -m 600 '{fixture}-key.pem' {name}.key"));
    }

    /// Starts `openssl s_server`, and returns it with its address.
    fn serve(&self, name: &str, flags: &[&str]) -> (Running, String) {
        let address = format!("{}:18443", loopback());
        let mut command = bare_command("openssl");
        command.args(["s_server", "-www", "-accept", &address, "-cipher", "DEFAULT:@SECLEVEL=0"]);
        command.args(["-cert", &format!("{name}.pem"), "-key", &format!("{name}.key")]).args(flags);
        command.current_dir(self.0.path()).stdout(Stdio::null()).stderr(Stdio::null());
        let server = Running::start("openssl s_server", &mut command);
        eventually(TIMEOUT, "openssl s_server listens", || TcpStream::connect(&address).ok().map(drop));
        (server, address)
    }

    /// Writes a configuration in which the agent presents one certificate, trusts another, and verifies all peers.
    fn configuration(&self, own: &str, trusted: &str) -> String {
        let settings = json!({"tls": {"defaults": {
            "cert_file": self.path(&format!("{own}.pem")), "key_file": self.path(&format!("{own}.key")),
            "ca_file": self.path(&format!("{trusted}.pem")), "verify_incoming": true, "verify_outgoing": true,
        }}});
        self.run(&format!("echo '{settings}' >{own}.json"));
        self.path(&format!("{own}.json"))
    }
}

fn agent(address: Ipv4Addr, variables: &[String], flags: &[&str]) -> Machine {
    let launcher = [&["env".to_owned()][..], variables].concat();
    let machine = Machine::agent_at("m1", address, launcher, flags).started();
    formed(&[&machine], 1);
    machine
}

#[test]
fn checks_that_skip_verification_pass_with_old_and_unusual_servers() {
    let files = Files::new();
    files.version_1("old");
    files.self_signed("p521", P521);
    files.self_signed("short", "rsa:1024");
    files.self_signed("usual", "rsa:2048");
    let servers = [
        files.serve("old", &[]),
        files.serve("p521", &[]),
        files.serve("short", &[]),
        files.serve("usual", &["-tls1_2", "-cipher", "ECDHE-RSA-AES128-SHA"]),
        files.serve("usual", &["-tls1_2", "-cipher", "AES256-SHA"]),
    ];
    let mut checks = Vec::new();
    for (_, address) in &servers {
        let url = format!("https://{address}/");
        checks.push((json!({"HTTP": url, "TLSSkipVerify": true}), "passing", "200 OK".to_owned()));
        let tcp = json!({"TCP": address, "TCPUseTLS": true, "TLSSkipVerify": true});
        checks.push((tcp, "passing", "Success".to_owned()));
        checks.push((json!({"HTTP": url}), "critical", "tls: failed to verify certificate".to_owned()));
    }
    let (_server, address) = files.serve("usual", &["-tls1_1"]);
    let too_old = json!({"HTTP": format!("https://{address}/"), "TLSSkipVerify": true});
    checks.push((too_old, "critical", "protocol".to_owned()));
    expect(&agent(loopback(), &[], &["-dev"]), &checks);
}

#[test]
fn checks_trust_the_certificates_in_ssl_cert_file_and_ssl_cert_dir() {
    let files = Files::new();
    for name in ["file", "listed", "stranger"] {
        files.self_signed(name, P256);
    }
    files.run(
        "faketime '2020-01-01 00:00:00' openssl req -x509 -key file.key -subj /CN=expired \
         -addext subjectAltName=DNS:web.test -out expired.pem; cp file.key expired.key; \
         mkdir trusted; cp listed.pem expired.pem trusted",
    );
    let variables = [
        format!("SSL_CERT_FILE={}", files.path("file.pem")),
        format!("SSL_CERT_DIR={}:{}", files.path("missing"), files.path("trusted")),
    ];
    let machine = agent(loopback(), &variables, &["-dev"]);
    let (mut servers, mut checks) = (Vec::new(), Vec::new());
    for (certificate, name, status, output) in [
        ("file", "web.test", "passing", "200 OK"),
        ("listed", "web.test", "passing", "200 OK"),
        ("file", "other.test", "critical", "x509: certificate is not valid for other.test"),
        ("file", "file", "critical", "x509: certificate is not valid for file"),
        ("file", "", "critical", "x509: certificate is not valid for 127."),
        ("expired", "web.test", "critical", "x509: certificate has expired"),
        ("stranger", "web.test", "critical", UNKNOWN),
    ] {
        let (server, address) = files.serve(certificate, &[]);
        servers.push(server);
        let check = json!({"HTTP": format!("https://{address}/"), "TLSServerName": name});
        checks.push((check, status, output.to_owned()));
    }
    expect(&machine, &checks);
    let log = machine.log();
    assert!(
        log.contains(&format!("SSL_CERT_DIR names {}, which cannot be read", files.path("missing"))),
        "{log}"
    );
}

#[test]
fn checks_accept_underscores_under_a_wildcard_and_a_certificate_with_the_subject_of_its_ca() {
    let files = Files::new();
    for ca in ["ca", "impostor"] {
        files.run(&format!(
            "openssl req -x509 -newkey {P256} -nodes -subj /O=acme -keyout {ca}.key -out {ca}.pem; \
             openssl req -x509 -newkey {P256} -nodes -subj /O=acme -CA {ca}.pem -CAkey {ca}.key -config /dev/null \
             -addext 'subjectAltName=DNS:*.web.test' -addext authorityKeyIdentifier=none \
             -addext subjectKeyIdentifier=none -keyout by-{ca}.key -out by-{ca}.pem"
        ));
    }
    let machine = agent(loopback(), &[format!("SSL_CERT_FILE={}", files.path("ca.pem"))], &["-dev"]);
    let (mut servers, mut checks) = (Vec::new(), Vec::new());
    for (certificate, name, status, output) in [
        ("by-ca", "app.web.test", "passing", "200 OK"),
        ("by-ca", "my_app.web.test", "passing", "200 OK"),
        ("by-ca", "my_app.other.test", "critical", "tls: failed to verify certificate"),
        ("by-impostor", "app.web.test", "critical", UNKNOWN),
        ("by-impostor", "my_app.web.test", "critical", UNKNOWN),
    ] {
        let (server, address) = files.serve(certificate, &[]);
        servers.push(server);
        let check = json!({"HTTP": format!("https://{address}/"), "TLSServerName": name});
        checks.push((check, status, output.to_owned()));
    }
    expect(&machine, &checks);
}

#[test]
fn checks_accept_unusual_key_usages_and_two_cas_with_one_subject() {
    let files = Files::new();
    let create = |name: &str, flags: &str| {
        files.run(&format!(
            "openssl req -x509 -newkey {P256} -nodes -addext subjectAltName=DNS:web.test {flags} \
             -keyout {name}.key -out {name}.pem"
        ));
    };
    for ca in ["old", "new", "impostor"] {
        create(ca, "-subj /O=acme");
    }
    create("any", "-subj /O=any -addext extendedKeyUsage=anyExtendedKeyUsage");
    create("signer", "-subj /O=signer -addext keyUsage=keyCertSign,cRLSign");
    files.run("cat old.pem new.pem any.pem signer.pem >trusted.pem");
    let mut servers = vec![(files.serve("signer", &[]), "passing")];
    for (ca, extension, status) in [
        ("old", "authorityKeyIdentifier=none", "passing"),
        ("new", "authorityKeyIdentifier=none", "passing"),
        ("impostor", "authorityKeyIdentifier=none", "critical"),
        ("any", "extendedKeyUsage=serverAuth", "passing"),
        ("new", "nsCertType=client", "passing"),
        ("impostor", "nsCertType=client", "critical"),
        ("new", "extendedKeyUsage=clientAuth", "critical"),
    ] {
        create(
            "leaf",
            &format!("-subj /CN=web -CA {ca}.pem -CAkey {ca}.key -config /dev/null -addext {extension}"),
        );
        servers.push((files.serve("leaf", &[]), status));
    }
    let mut checks = Vec::new();
    for ((_, address), status) in &servers {
        for (name, status) in [("web.test", *status), ("other.test", "critical")] {
            let output = if status == "passing" { "200 OK" } else { "tls: failed to verify certificate" };
            let check = json!({"HTTP": format!("https://{address}/"), "TLSServerName": name});
            checks.push((check, status, output.to_owned()));
        }
    }
    expect(&agent(loopback(), &[format!("SSL_CERT_FILE={}", files.path("trusted.pem"))], &["-dev"]), &checks);
}

#[test]
fn agents_accept_a_self_signed_certificate_only_if_they_trust_it() {
    let files = Files::new();
    files.self_signed("shared", P256);
    files.self_signed("stranger", P256);
    let shared = files.configuration("shared", "shared");
    let server =
        Machine::agent("s1", &["-server", "-bootstrap-expect", "1", "-config-file", &shared]).started();
    let join = server.address.to_string();
    let client = Machine::agent("client", &["-join", &join, "-config-file", &shared]).started();
    formed(&[&server, &client], 2);
    assert!(client.put("/v1/kv/a", "1"));

    let file = files.configuration("stranger", "shared");
    let stranger = Machine::agent("stranger", &["-join", &join, "-config-file", &file]).started();
    eventually(TIMEOUT, "the stranger is rejected", || {
        stranger.log().contains("certificate rejected").then_some(())
    });
    assert_eq!(stranger.leader(), None);
}

#[test]
fn https_api_works_with_ssl_cert_file_and_explains_unsupported_client_certificates() {
    let files = Files::new();
    files.self_signed("own", P256);
    files.self_signed("p521", P521);
    files.version_1("old");
    let address = loopback();
    let file = files.configuration("own", "own");
    let machine = agent(address, &[], &["-dev", "-https-port", "8501", "-config-file", &file]);
    let members = |variable: &str, name: &str| {
        format!(
            "{variable} CONSUL_TLS_SERVER_NAME=web.test corediscover members -http-addr https://{address}:8501 \
             -client-cert {name}.pem -client-key {name}.key"
        )
    };
    files.run(&members("SSL_CERT_FILE=own.pem", "own"));
    assert_ne!(files.output(&members("", "own")).0, 0);
    for (name, cause) in [("old", "is X.509 version 1"), ("p521", "has a P-521 key")] {
        let (code, _, errors) = files.output(&members("SSL_CERT_FILE=own.pem", name));
        assert!(code != 0 && errors.contains(cause) && errors.contains("issue it again"), "{errors}");
    }

    let connect = format!("openssl s_client -quiet -connect {address}:8501 -cert old.pem -key old.key");
    assert_ne!(files.output(&connect).0, 0);
    eventually(TIMEOUT, "the agent logs the cause", || {
        machine.log().contains("rejected a TLS client whose certificate is X.509 version 1").then_some(())
    });
}

#[test]
fn agent_names_the_cause_if_its_own_certificate_is_not_supported() {
    let files = Files::new();
    files.self_signed("ca", P256);
    files.version_1("old");
    files.self_signed("p521", P521);
    files.self_signed("short", "rsa:1024");
    for (name, cause) in
        [("old", "is X.509 version 1"), ("p521", "has a P-521 key"), ("short", "has an RSA key of 1024 bits")]
    {
        let file = files.configuration(name, "ca");
        let mut machine = Machine::agent(name, &["-dev", "-config-file", &file]);
        machine.start();
        assert_ne!(machine.ended(), Some(0));
        let log = machine.log();
        assert!(log.contains(cause) && log.contains("issue it again"), "{log}");
    }
}

#[test]
fn tls_cert_create_signs_with_ca_keys_in_the_formats_of_cfssl() {
    let files = Files::new();
    let create = |name: &str, key: &str| {
        files.self_signed(name, key);
        files.output(&format!(
            "mkdir {name}; cd {name}; openssl pkey -traditional -in ../{name}.key -out ca.key; \
             corediscover tls cert create -server -ca ../{name}.pem -key ca.key; \
             openssl verify -CAfile ../{name}.pem dc1-server-consul-0.pem"
        ))
    };
    for (name, key) in [("rsa", "rsa:2048"), ("p256", P256), ("p384", "ec -pkeyopt ec_paramgen_curve:P-384")]
    {
        let (code, _, errors) = create(name, key);
        assert_eq!(code, 0, "{name}: {errors}");
    }
    let (code, _, errors) = create("p521", P521);
    assert!(code != 0 && errors.contains("has a P-521 key"), "{errors}");
}
