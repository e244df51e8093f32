//! Tests the forwarding headers, the timeouts of routes, the request log, and that a POST runs only once.

use std::io::{BufReader, Write as _};
use std::net::TcpListener;
use std::sync::mpsc;
use std::time::Duration;

use serde_json::json;

use super::peers::{head, instance};
use super::{HTTP, HTTPS, Proxy, curl, write_certificate};
use crate::support::machine::TIMEOUT;
use crate::support::{bare_command, eventually};

const OK: &[u8] = b"HTTP/1.1 200 OK\r\nContent-Length: 0\r\n\r\n";

/// The lines of the forwarding headers that a service gets from a client that sends its own.
fn forwarded(proxy: &Proxy, host: &str) -> String {
    let claims = [
        "X-Forwarded-For: 192.0.2.1",
        "X-Forwarded-Proto: https",
        "X_Real_IP: 192.0.2.2",
        "Forwarded: for=192.0.2.3",
    ];
    let mut arguments = vec!["--interface".to_owned(), "127.0.0.9".to_owned(), format!("-HHost: {host}")];
    arguments.extend(claims.map(|claim| format!("-H{claim}")));
    arguments.push(format!("http://{}/", proxy.machine.socket(HTTP)));
    let request = curl(&arguments.iter().map(String::as_str).collect::<Vec<_>>());
    let mut lines: Vec<&str> =
        request.lines().filter(|line| line.starts_with('x') || line.starts_with("forwarded")).collect();
    lines.sort_by_key(|line| line.split(':').next());
    lines.join("; ").replace("x-forwarded-", "")
}

#[test]
fn forwarding_headers_are_replaced_on_request_unless_the_sender_is_trusted() {
    let proxy = Proxy::start(&[]);
    let port = instance(proxy.machine.address, "web");
    proxy.register("plain", "plain", port, json!({}));
    proxy.register("strict", "strict", port, json!({"Tags": ["replace-forwarded"]}));
    let tags = ["replace-forwarded", "urlprefix-inner/ allow=ip:127.0.0.0/8"];
    proxy.register("inner", "inner", port, json!({"Tags": tags}));
    proxy.settle();
    let url = format!("http://{}/", proxy.machine.socket(HTTP));
    assert!(
        curl(&["-HHost: inner", "-HX-Forwarded-For: 192.0.2.1", &url]).starts_with("This address may not")
    );
    assert_eq!(
        forwarded(&proxy, "plain"),
        "forwarded: for=192.0.2.3; for: 192.0.2.1; for: 127.0.0.9; port: 8080; proto: http; x_real_ip: 192.0.2.2"
    );
    let replaced = "for: 127.0.0.9; host: strict; port: 8080; proto: http; x-real-ip: 127.0.0.9";
    assert_eq!(forwarded(&proxy, "strict"), replaced);

    proxy.configure("trusted-proxies", "127.0.0.8");
    proxy.settle();
    assert_eq!(forwarded(&proxy, "strict"), replaced);
    proxy.configure("log-requests", "true");
    proxy.configure("trusted-proxies", "::1, lb.test, 127.0.0.8/31");
    let kept = eventually(TIMEOUT, "the sender is trusted", || {
        Some(forwarded(&proxy, "strict")).filter(|found| found != replaced)
    });
    assert_eq!(
        kept,
        "forwarded: for=192.0.2.3; for: 192.0.2.1; for: 127.0.0.9; host: strict; port: 443; proto: https; \
         x-real-ip: 192.0.2.1"
    );

    let tags = ["replace-forwarded", "urlprefix-office/ allow=ip:192.0.2.1"];
    proxy.register("office", "office", port, json!({"Tags": tags}));
    proxy.settle();
    for (sender, client, status) in [
        ("127.0.0.9", "192.0.2.1", "200"),
        ("127.0.0.9", "192.0.2.1, 192.0.2.7", "403"),
        ("127.0.0.9", "192.0.2.1, unknown", "403"),
        ("127.0.0.9", "", "403"),
        ("127.0.0.7", "192.0.2.1", "403"),
    ] {
        let claim = format!("-HX-Forwarded-For: {client}");
        let found =
            curl(&["--interface", sender, "-HHost: office", &claim, "-o/dev/null", "-w%{http_code}", &url]);
        assert_eq!(found, status, "{client} through {sender}");
    }
    for line in [
        "client=127.0.0.9 for=192.0.2.7 method",
        "client=127.0.0.7 for=- method",
        r#""lb.test" in the KV entry"#,
    ] {
        eventually(TIMEOUT, &format!("the log has `{line}`"), || proxy.log().contains(line).then_some(()));
    }
}

#[test]
fn route_has_its_own_timeout_and_requests_are_logged_without_their_query() {
    let proxy = Proxy::start(&[]);
    for (key, value) in [("timeouts/server", "500ms"), ("log-requests", "true")] {
        proxy.configure(key, value);
    }
    let listener = TcpListener::bind((proxy.machine.address, 0)).unwrap();
    let tags = ["urlprefix-slow.test/", "urlprefix-slow.test/ timeout=5m"];
    proxy.register("slow", "slow", listener.local_addr().unwrap().port(), json!({"Tags": tags}));
    eventually(TIMEOUT, "the settings apply", || {
        proxy.get("none", "/").filter(|_| proxy.log().contains("status=404"))
    });
    let (arrived, arrivals) = mpsc::channel();
    std::thread::spawn(move || listener.incoming().try_for_each(|stream| arrived.send(stream.unwrap())));
    proxy.refuses("slow", 504, "");
    arrivals.try_iter().for_each(drop);
    std::thread::scope(|scope| {
        let response = scope.spawn(|| proxy.get("slow.test", "/report?token=secret"));
        let mut readers = arrivals.iter().map(BufReader::new);
        let mut stream =
            readers.find_map(|mut reader| head(&mut reader)?.contains("/report").then_some(reader)).unwrap();
        std::thread::sleep(Duration::from_secs(2));
        stream.get_mut().write_all(OK).unwrap();
        assert_eq!(response.join().unwrap().unwrap().0, 200);
    });
    eventually(TIMEOUT, "the request is logged", || {
        proxy.log().contains("method=GET host={slow.test} path=/report status=200").then_some(())
    });
    assert!(!proxy.log().contains("secret"), "{}", proxy.log());
}

#[test]
fn post_runs_once_if_the_instance_closes_a_reused_connection() {
    let dir = tempfile::tempdir().unwrap();
    let certificate = dir.path().join("web.pem");
    write_certificate(&certificate);
    let proxy = Proxy::start(&["--certificate", certificate.to_str().unwrap()]);
    let listener = TcpListener::bind((proxy.machine.address, 0)).unwrap();
    proxy.register("web", "web", listener.local_addr().unwrap().port(), json!({}));
    let (received, posts) = mpsc::channel();
    std::thread::spawn(move || {
        for stream in listener.incoming() {
            let (mut reader, received) = (BufReader::new(stream.unwrap()), received.clone());
            std::thread::spawn(move || {
                while head(&mut reader)?.starts_with("GET") {
                    reader.get_mut().write_all(OK).ok()?;
                }
                received.send(()).ok()
            });
        }
    });
    proxy.settle();
    let url = format!("https://{}/", proxy.machine.socket(HTTPS));
    let request = ["-sk", "-HHost: web", "-o/dev/null", "-w%{http_code} ", &url];
    let output =
        bare_command("curl").args(request).args(["--next", "--data", ""]).args(request).output().unwrap();
    assert!(output.stdout.starts_with(b"200 "), "{output:?}");
    // On HTTP/1.1, HAProxy closes the client's connection too, and only the client decides whether to try again.
    let is_http2 = curl(&["-HHost: web", "-o/dev/null", "-w%{http_version}", &url]) == "2";
    let version = bare_command("haproxy").arg("-v").output().unwrap().stdout;
    assert_eq!(is_http2, !version.starts_with(b"HAProxy version 2."));
    assert!(!is_http2 || posts.try_iter().count() == 1, "the POST has run several times");
}
