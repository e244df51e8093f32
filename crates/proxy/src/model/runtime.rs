//! Commands for HAProxy's runtime API, which keep a running process in sync with the catalog.
//!
//! HAProxy 2.6 searches the whole backend for each changed instance, which is slow above 3,000 instances.
//! Routes with `host=dst` need a reload for each change of instances.

use std::net::SocketAddr;

/// Maximum number of commands per request, which must fit in one HAProxy buffer (16 KiB).
pub const COMMANDS_MAX: usize = 10;
/// Prefixes of the messages with which HAProxy confirms a server's address.
const CONFIRMATIONS: [&str; 4] = ["IP changed", "port changed", "no need to change", "nothing changed"];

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
    /// Sets the weight of a server slot.
    Weigh {
        backend: String,
        /// Index of the server slot in the backend.
        slot: usize,
        weight: u16,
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
    format!("s{}", server_id(slot))
}

/// Returns the numeric server id for a slot index. Commands use it because HAProxy 2.6 searches a backend's
/// servers one by one, which takes twice as long by name.
pub(super) fn server_id(slot: usize) -> usize {
    slot + 1
}

/// Builds a request from at most [`COMMANDS_MAX`] commands. `map` is the path of the URL map file.
pub fn request(commands: &[Command], map: &str) -> String {
    let mut texts = Vec::new();
    for command in commands {
        texts.push(match command {
            Command::Serve { backend, slot, address } => {
                let server = format!("set server {backend}/#{}", server_id(*slot));
                format!("{server} addr {} port {};{server} state ready", address.ip(), address.port())
            }
            Command::Rest { backend, slot } => {
                format!("set server {backend}/#{} state maint", server_id(*slot))
            }
            Command::Weigh { backend, slot, weight } => {
                format!("set server {backend}/#{} weight {weight}", server_id(*slot))
            }
            Command::Lead { url, backend } => format!("add map {map} {url} {backend}"),
            Command::Turn { url, backend } => format!("set map {map} {url} {backend}"),
            Command::Forget { url } => format!("del map {map} {url}"),
        });
    }
    texts.join(";")
}

/// Checks the response for a command that had no effect, and describes it.
///
/// A successful command prints at most a confirmation, and then an empty line. Any other message counts as a
/// refusal, so an unknown wording costs only a reload. The servers' state is not read back, because HAProxy
/// can only list a whole backend.
pub fn refusal(commands: &[Command], response: &str) -> Option<String> {
    let is_success =
        |line: &str| line.is_empty() || CONFIRMATIONS.iter().any(|start| line.starts_with(start));
    if let Some(line) = response.lines().find(|line| !is_success(line)) {
        return Some(line.to_owned());
    }
    // `Serve` consists of two of HAProxy's commands.
    let sent =
        commands.len() + commands.iter().filter(|command| matches!(command, Command::Serve { .. })).count();
    let done = response.lines().filter(|line| line.is_empty()).count();
    (done < sent).then(|| format!("it closed the connection after {done} of {sent} commands"))
}

#[cfg(test)]
mod tests {
    use super::{Command, refusal, request};

    fn serve(slot: usize, address: &str) -> Command {
        Command::Serve { backend: "web".to_owned(), slot, address: address.parse().unwrap() }
    }

    #[test]
    fn request_contains_only_the_commands() {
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
                "set server web/#1 addr 10.0.0.1 port 80",
                "set server web/#1 state ready",
                "set server web/#2 addr fd00::1 port 80",
                "set server web/#2 state ready",
                "add map /run/1.map web. web",
                "set map /run/1.map a. web",
                "del map /run/1.map b.",
                "set server web/#3 state maint",
            ]
        );
    }

    #[test]
    fn detects_command_that_had_no_effect() {
        let commands = [serve(0, "10.0.0.1:80"), Command::Rest { backend: "web".to_owned(), slot: 1 }];
        for (response, wanted) in [
            (
                "no need to change the addr, port changed from '1' to '80' by 'stats socket command'\n\n\n\n",
                None,
            ),
            ("IP changed from '127.0.0.1' to '10.0.0.1' by 'stats socket command'\n\n\n\n", None),
            ("nothing changed\n\n\nNo such server.\n\n", Some("No such server.")),
            ("Invalid addr 'x'\n\n\n\n", Some("Invalid addr 'x'")),
            ("nothing changed\n\n\n", Some("it closed the connection after 2 of 3 commands")),
        ] {
            assert_eq!(refusal(&commands, response).as_deref(), wanted, "{response}");
        }
        let lead = Command::Lead { url: "a.".to_owned(), backend: "web".to_owned() };
        let refused = refusal(&[lead], "Unknown map identifier. Please use #<id> or <file>.\n\n");
        assert!(refused.unwrap().starts_with("Unknown map"));
    }
}
