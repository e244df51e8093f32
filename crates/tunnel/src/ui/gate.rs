//! Decides which of a browser's requests reach the agent.

use std::net::SocketAddr;

use corediscover_base::secret::{Secret, SecretHash};
use hyper::Method;
use hyper::header::{HOST, HeaderMap, ORIGIN};
use parking_lot::Mutex;

/// The request header with the session's key.
const KEY_HEADER: &str = "x-corediscover-session";
/// The only route that the page reads with `POST`.
const AUTHORIZE_PATH: &str = "/v1/internal/acl/authorize";

#[derive(Debug, PartialEq, Eq)]
pub(super) enum Verdict {
    Refused(&'static str),
    NoSession,
    LoginPage,
    LoginScript,
    /// The body is a ticket.
    Login,
    /// A file of the web interface, which has no data of the cluster.
    File,
    Api,
}

pub(super) struct Gate {
    host: String,
    is_read_only: bool,
    key: Secret,
    /// The unused tickets. Comparing hashes does not reveal how much of a guess was right.
    tickets: Mutex<Vec<SecretHash>>,
}

fn random_secret() -> Secret {
    format!("{:032x}", rand::random::<u128>()).as_str().into()
}

impl Gate {
    pub(super) fn new(address: SocketAddr, is_read_only: bool) -> Self {
        let address = address.to_string();
        // Browsers leave out the default port.
        let host = address.strip_suffix(":80").unwrap_or(&address).to_owned();
        Self { host, is_read_only, key: random_secret(), tickets: Mutex::default() }
    }

    pub(super) fn new_ticket(&self) -> Secret {
        let ticket = random_secret();
        self.tickets.lock().push(ticket.hash());
        ticket
    }

    /// Exchanges a ticket for the session's key, once.
    pub(super) fn redeem(&self, ticket: &str) -> Option<&Secret> {
        let (hash, mut tickets) = (Secret::from(ticket).hash(), self.tickets.lock());
        let position = tickets.iter().position(|unused| *unused == hash)?;
        tickets.swap_remove(position);
        Some(&self.key)
    }

    pub(super) fn judge(&self, method: &Method, path: &str, headers: &HeaderMap) -> Verdict {
        let header = |name: &str| headers.get(name).map(|value| value.to_str().unwrap_or_default());
        if header(HOST.as_str()) != Some(self.host.as_str()) {
            return Verdict::Refused("Use the address that `corediscover ui` has printed.");
        }
        let is_read = [Method::GET, Method::HEAD].contains(method);
        match path {
            "/login" if is_read => return Verdict::LoginPage,
            "/login.js" if is_read => return Verdict::LoginScript,
            _ if is_read && is_file(path) => return Verdict::File,
            _ => {}
        }
        // `same-site` includes the other ports of 127.0.0.1.
        let is_foreign = header("sec-fetch-site")
            .is_some_and(|site| !["same-origin", "none"].contains(&site))
            || header(ORIGIN.as_str())
                .is_some_and(|origin| origin.strip_prefix("http://") != Some(&self.host));
        if is_foreign {
            Verdict::Refused("Requests from other web pages are refused.")
        } else if path == "/login" && method == Method::POST {
            Verdict::Login
        } else if header(KEY_HEADER).is_none_or(|key| Secret::from(key).hash() != self.key.hash()) {
            Verdict::NoSession
        } else if self.is_read_only && !is_read && !(method == Method::POST && path == AUTHORIZE_PATH) {
            Verdict::Refused("Permission denied: `corediscover ui` was started with --read-only")
        } else {
            Verdict::Api
        }
    }
}

/// Accepts only plain names, because `/ui/../v1/kv` would reach the API.
fn is_file(path: &str) -> bool {
    let is_plain = |name: &str| {
        !name.starts_with('.')
            && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b".-".contains(&byte))
    };
    matches!(path, "/" | "/ui") || path.strip_prefix("/ui/").is_some_and(is_plain)
}

#[cfg(test)]
mod tests {
    use hyper::header::{HeaderMap, HeaderName};

    use super::{Gate, Verdict};

    fn new_gate(is_read_only: bool) -> Gate {
        Gate::new("127.0.0.1:4000".parse().unwrap(), is_read_only)
    }

    /// `request` is a method, a path and headers, separated by `|`. `KEY` stands for the header with the session's key.
    fn judge(gate: &Gate, request: &str) -> Verdict {
        let request = request.replace("KEY", &format!("X-Corediscover-Session: {}", gate.key.expose()));
        let mut parts = request.split('|');
        let (method, path) = (parts.next().unwrap().parse().unwrap(), parts.next().unwrap());
        let mut headers = HeaderMap::new();
        for (name, value) in
            ["Host: 127.0.0.1:4000"].into_iter().chain(parts).filter_map(|line| line.split_once(": "))
        {
            headers.insert(name.parse::<HeaderName>().unwrap(), value.parse().unwrap());
        }
        gate.judge(&method, path, &headers)
    }

    #[test]
    fn only_the_files_of_the_page_need_no_key() {
        let gate = new_gate(false);
        assert_eq!(judge(&gate, "GET|/ui/main.js"), Verdict::File);
        assert_eq!(judge(&gate, "PUT|/v1/kv/a|KEY|Origin: http://127.0.0.1:4000"), Verdict::Api);
        for request in [
            "GET|/v1/kv/a",
            "GET|/v1/kv/a|X-Corediscover-Session: ",
            "GET|/v1/kv/a|X-Consul-Token: corediscover-machine-token",
            "GET|/ui/../v1/kv/a",
            "GET|/ui/%2e%2e/v1/kv/a",
            r"GET|/ui/a\..\..\v1\kv\a",
            "PUT|/ui/main.js",
        ] {
            assert_eq!(judge(&gate, request), Verdict::NoSession, "{request}");
        }
    }

    #[test]
    fn other_hosts_and_origins_are_refused_even_with_the_key() {
        let gate = new_gate(false);
        for request in [
            "GET|/ui/|Host: other.test:4000",
            "GET|/v1/kv/a|KEY|Host: other.test:4000|Sec-Fetch-Site: same-origin",
            "GET|/v1/kv/a|KEY|Sec-Fetch-Site: same-site",
            "OPTIONS|/v1/kv/a|Origin: http://127.0.0.1:4001",
            "POST|/login|Origin: http://127.0.0.1:4001",
            "POST|/v1/kv/a|KEY|Origin: null",
        ] {
            assert!(matches!(judge(&gate, request), Verdict::Refused(_)), "{request}");
        }
    }

    #[test]
    fn read_only_session_refuses_changes() {
        let gate = new_gate(true);
        assert_eq!(judge(&gate, "GET|/v1/kv/a|KEY"), Verdict::Api);
        assert_eq!(judge(&gate, "POST|/v1/internal/acl/authorize|KEY"), Verdict::Api);
        assert!(matches!(judge(&gate, "DELETE|/v1/kv/a|KEY"), Verdict::Refused(_)));
    }

    #[test]
    fn each_ticket_works_once() {
        let gate = new_gate(false);
        let tickets = [gate.new_ticket(), gate.new_ticket()];
        assert_eq!(gate.redeem(""), None);
        for ticket in tickets {
            assert_eq!(gate.redeem(ticket.expose()), Some(&gate.key));
            assert_eq!(gate.redeem(ticket.expose()), None);
        }
    }
}
