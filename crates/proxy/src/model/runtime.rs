//! Commands for HAProxy's runtime API, which keep a running process in sync with the catalog.

use std::collections::BTreeSet;
use std::net::SocketAddr;

/// Maximum number of commands per request, which must fit in one HAProxy buffer (16 KiB).
pub const COMMANDS_MAX: usize = 10;
/// Prefixes of HAProxy's error messages about maps.
const COMPLAINTS: [&str; 3] = ["Unknown", "entry not found", "'"];

/// A runtime API command.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Command {
    /// Sets the address of a server slot and enables it.
    Serve {
        backend: String,
        /// Index of the server slot in the backend.
        slot: usize,
        /// The instance's address.
        address: SocketAddr,
    },
    /// Disables a server slot. Requests in flight are completed.
    Rest {
        backend: String,
        /// Index of the server slot in the backend.
        slot: usize,
    },
    /// Maps a new URL prefix to a backend.
    Lead {
        /// The URL prefix.
        url: String,
        /// Name of the backend.
        backend: String,
    },
    /// Maps an existing URL prefix to a different backend.
    Turn {
        /// The URL prefix.
        url: String,
        /// Name of the backend.
        backend: String,
    },
    /// Removes a URL prefix from the map.
    Forget {
        /// The URL prefix.
        url: String,
    },
}

/// Returns the HAProxy server name for a slot index.
pub(super) fn server(slot: usize) -> String {
    format!("s{}", slot + 1)
}

/// Builds a request from at most [`COMMANDS_MAX`] commands. `map` is the path of the URL map file. The
/// request also queries the state of the backends, for [`refusal`].
pub fn request(commands: &[Command], map: &str) -> String {
    let mut texts = Vec::new();
    let mut backends = BTreeSet::new();
    for command in commands {
        texts.push(match command {
            Command::Serve { backend, slot, address } => {
                backends.insert(backend);
                let server = format!("set server {backend}/{}", server(*slot));
                format!("{server} addr {} port {};{server} state ready", address.ip(), address.port())
            }
            Command::Rest { backend, slot } => {
                backends.insert(backend);
                format!("set server {backend}/{} state maint", server(*slot))
            }
            Command::Lead { url, backend } => format!("add map {map} {url} {backend}"),
            Command::Turn { url, backend } => format!("set map {map} {url} {backend}"),
            Command::Forget { url } => format!("del map {map} {url}"),
        });
    }
    texts.extend(backends.iter().map(|backend| format!("show servers state {backend}")));
    texts.join(";")
}

/// Checks the response for a command that had no effect, and describes it. Human-readable messages differ
/// between HAProxy versions, so server commands are verified by the servers' state.
pub fn refusal(commands: &[Command], answer: &str) -> Option<String> {
    if let Some(line) = answer.lines().find(|line| COMPLAINTS.iter().any(|start| line.starts_with(start))) {
        return Some(line.to_owned());
    }
    let rows: Vec<ServerState> = answer.lines().filter_map(ServerState::read).collect();
    let is_done = |command: &&Command| {
        let (backend, slot, address) = match command {
            Command::Serve { backend, slot, address } => (backend, slot, Some(*address)),
            Command::Rest { backend, slot } => (backend, slot, None),
            _ => return true,
        };
        let row = rows.iter().find(|row| row.backend == backend && row.server == server(*slot));
        row.is_some_and(|row| row.serves_at == address)
    };
    match commands.iter().find(|command| !is_done(command))? {
        Command::Serve { backend, slot, address } => {
            Some(format!("enabling the server {backend}/{} at {address} had no effect", server(*slot)))
        }
        Command::Rest { backend, slot } => {
            Some(format!("disabling the server {backend}/{} had no effect", server(*slot)))
        }
        // Map commands always count as done above.
        _ => None,
    }
}

/// A row of `show servers state`.
struct ServerState<'a> {
    backend: &'a str,
    server: &'a str,
    /// The server's address, or `None` if it is down or in maintenance.
    serves_at: Option<SocketAddr>,
}

impl<'a> ServerState<'a> {
    /// Parses a row in format 1, which every HAProxy version since 1.8 writes.
    fn read(line: &'a str) -> Option<Self> {
        let columns: Vec<&str> = line.split(' ').collect();
        let column = |number: usize| columns.get(number).copied();
        let address = SocketAddr::new(column(4)?.parse().ok()?, column(18)?.parse().ok()?);
        let is_forced_down = column(6)?.parse::<u32>().ok()? & 1 == 1;
        let serves_at = (column(5)? != "0" && !is_forced_down).then_some(address);
        Some(Self { backend: column(1)?, server: column(3)?, serves_at })
    }
}

#[cfg(test)]
mod tests {
    use super::{Command, refusal, request};

    fn serve(slot: usize, address: &str) -> Command {
        Command::Serve { backend: "web".to_owned(), slot, address: address.parse().unwrap() }
    }

    #[test]
    fn request_contains_commands_and_queries_backend_state() {
        let backend = || "web".to_owned();
        let commands = [
            serve(0, "10.0.0.1:80"),
            serve(1, "[fd00::1]:80"),
            Command::Lead { url: "web.".to_owned(), backend: backend() },
            Command::Turn { url: "a.".to_owned(), backend: backend() },
            Command::Forget { url: "b.".to_owned() },
            Command::Rest { backend: backend(), slot: 2 },
        ];
        assert_eq!(
            request(&commands, "/run/1.map").split(';').collect::<Vec<_>>(),
            [
                "set server web/s1 addr 10.0.0.1 port 80",
                "set server web/s1 state ready",
                "set server web/s2 addr fd00::1 port 80",
                "set server web/s2 state ready",
                "add map /run/1.map web. web",
                "set map /run/1.map a. web",
                "del map /run/1.map b.",
                "set server web/s3 state maint",
                "show servers state web",
            ]
        );
    }

    #[test]
    fn detects_command_that_had_no_effect() {
        let answer = "no need to change the addr, port changed from '1' to '80' by 'stats socket command'\n\n1\n\
            # be_id be_name srv_id srv_name srv_addr srv_op_state srv_admin_state …\n\
            6 web 1 s1 10.0.0.1 2 4 1 1 1 1 0 2 0 0 0 0 - 80 - 0 0 - - 0\n\
            6 web 2 s2 fd00::1 0 1 1 1 0 1 0 0 8 0 0 0 - 80 - 0 0 - - 0\n\n";
        let rest = |slot| Command::Rest { backend: "web".to_owned(), slot };
        assert_eq!(refusal(&[serve(0, "10.0.0.1:80"), rest(1)], answer), None);
        for command in [rest(0), rest(2), serve(1, "[fd00::1]:80"), serve(0, "10.0.0.1:81")] {
            assert!(
                refusal(std::slice::from_ref(&command), answer).unwrap().contains("no effect"),
                "{command:?}"
            );
        }
        let lead = Command::Lead { url: "a.".to_owned(), backend: "web".to_owned() };
        let refused = refusal(&[lead], "Unknown map identifier. Please use #<id> or <file>.\n\n");
        assert!(refused.unwrap().starts_with("Unknown map"));
    }
}
