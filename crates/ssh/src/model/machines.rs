//! Parses the list of machines, from a flag or a file.

use corediscover_base::metadata::{InvalidMetadata, Metadata, parse_pairs};

/// Default port of SSH.
pub const SSH_PORT: u16 = 22;
/// Maximum number of machines per command. Each needs a connection.
pub const MACHINES_MAX: usize = 500;

/// A machine to connect to.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Target {
    /// Its name in messages: as the user wrote it, without the user name.
    pub name: String,
    /// The user to log in as; `None` for the user from the flags.
    pub user: Option<String>,
    /// Address or name, which OpenSSH's configuration may translate.
    pub host: String,
    /// Its SSH port, if the user wrote one.
    pub port: Option<u16>,
    /// The output of `vagrant ssh-config` for the machine, which replaces the user's SSH configuration.
    pub vagrant: Option<String>,
    /// The metadata from the machine's line in the list.
    pub metadata: Metadata,
}

/// Why a list of machines is invalid.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum MachinesError {
    /// An entry is not of the form `[user@]host[:port]`.
    #[error(
        "`{0}` is not a valid machine: use [user@]host[:port], and for an IPv6 address with a port [fd00::1]:22"
    )]
    Machine(String),
    /// Metadata is not a list of `key=value` pairs.
    #[error("{}", InvalidMetadata(.0.clone()))]
    Metadata(String),
    /// A line has more than a machine and its metadata.
    #[error("unexpected word `{0}`: each line has only a machine and its metadata")]
    Word(String),
    /// Another error, with its line in the file.
    #[error("line {line}: {error}")]
    Line {
        /// The one-based line number.
        line: usize,
        error: Box<MachinesError>,
    },
    /// A machine is listed twice.
    #[error("{0} is listed twice: list each machine once")]
    Twice(String),
    /// The list is empty.
    #[error("no machines are listed")]
    Nobody,
    /// The list exceeds [`MACHINES_MAX`].
    #[error("{0} machines are too many: the limit is {MACHINES_MAX} per command")]
    Many(usize),
}

impl Target {
    /// Parses `[user@]host[:port]`.
    ///
    /// # Errors
    /// If the text is invalid.
    pub fn parse(text: &str) -> Result<Self, MachinesError> {
        let fault = || MachinesError::Machine(text.to_owned());
        let (user, place) = match text.rsplit_once('@') {
            Some((user, place)) => (Some(user), place),
            None => (None, text),
        };
        let (host, port) = if let Some(rest) = place.strip_prefix('[') {
            let (host, rest) = rest.split_once(']').ok_or_else(fault)?;
            let port = rest.strip_prefix(':');
            if port.is_none() && !rest.is_empty() {
                return Err(fault());
            }
            (host, port)
        } else {
            match place.split_once(':') {
                Some((host, port)) if !port.contains(':') => (host, Some(port)),
                _ => (place, None),
            }
        };
        let port = port.map(|port| port.parse::<u16>().ok().filter(|port| *port > 0).ok_or_else(fault));
        let port = port.transpose()?;
        let is_host = |byte: u8| byte.is_ascii_alphanumeric() || b".-_:%".contains(&byte);
        let is_user = |byte: u8| byte.is_ascii_alphanumeric() || b".-_\\$+".contains(&byte);
        let fits = !host.is_empty()
            && !host.starts_with('-')
            && host.bytes().all(is_host)
            && user
                .is_none_or(|user| !user.is_empty() && !user.starts_with('-') && user.bytes().all(is_user));
        if !fits {
            return Err(fault());
        }
        Ok(Self {
            name: place.to_owned(),
            user: user.map(str::to_owned),
            host: host.to_owned(),
            port,
            vagrant: None,
            metadata: Metadata::new(),
        })
    }

    /// The machine as it is written on a command line.
    pub fn spoken(&self) -> String {
        match &self.user {
            Some(user) => format!("{user}@{}", self.name),
            None => self.name.clone(),
        }
    }

    /// Creates the target for a Vagrant machine from the output of `vagrant ssh-config`.
    pub fn of_vagrant(name: &str, config: String) -> Self {
        Self {
            name: name.to_owned(),
            user: None,
            host: name.to_owned(),
            port: None,
            vagrant: Some(config),
            metadata: Metadata::new(),
        }
    }
}

/// Parses `host1,host2`.
///
/// # Errors
/// Returns an error for the first invalid machine.
pub fn parse_list(text: &str) -> Result<Vec<Target>, MachinesError> {
    let targets: Result<Vec<_>, _> = text.split(',').map(|word| Target::parse(word.trim())).collect();
    checked(targets?)
}

/// Parses a file. Each line has a machine and optionally its metadata; `#` starts a comment.
///
/// # Errors
/// Returns an error with the number of the first invalid line.
pub fn parse_file(text: &str) -> Result<Vec<Target>, MachinesError> {
    let mut targets = Vec::new();
    for (line, words) in (1..).zip(text.lines()) {
        let words = words.split('#').next().unwrap_or_default();
        let at = |error| MachinesError::Line { line, error: Box::new(error) };
        let mut words = words.split_whitespace();
        let Some(machine) = words.next() else { continue };
        let mut target = Target::parse(machine).map_err(at)?;
        if let Some(metadata) = words.next() {
            target.metadata = parse_metadata(metadata).map_err(at)?;
        }
        if let Some(word) = words.next() {
            return Err(at(MachinesError::Word(word.to_owned())));
        }
        targets.push(target);
    }
    checked(targets)
}

/// Parses `role=web,disk=ssd`.
///
/// # Errors
/// If the text is invalid.
pub fn parse_metadata(text: &str) -> Result<Metadata, MachinesError> {
    parse_pairs(text).map_err(|InvalidMetadata(text)| MachinesError::Metadata(text))
}

fn checked(targets: Vec<Target>) -> Result<Vec<Target>, MachinesError> {
    match targets.len() {
        0 => return Err(MachinesError::Nobody),
        1..=MACHINES_MAX => {}
        count => return Err(MachinesError::Many(count)),
    }
    for (number, target) in targets.iter().enumerate() {
        let port = |target: &Target| target.port.unwrap_or(SSH_PORT);
        let same = |other: &Target| other.host == target.host && port(other) == port(target);
        if targets[..number].iter().any(same) {
            return Err(MachinesError::Twice(target.name.clone()));
        }
    }
    Ok(targets)
}

/// Extracts the machine names from the output of `vagrant status --machine-readable`, whose fields are time,
/// machine, type and data.
pub fn vagrant_names(status: &str) -> Vec<String> {
    let name = |line: &str| {
        let mut words = line.split(',').skip(1);
        let (machine, kind) = (words.next()?, words.next()?);
        (kind == "state" && !machine.is_empty()).then(|| machine.to_owned())
    };
    status.lines().filter_map(name).collect()
}

#[cfg(test)]
mod tests {
    use super::{Target, parse_file, parse_list};

    #[track_caller]
    fn reads(text: &str, user: Option<&str>, host: &str, port: Option<u16>) {
        let target = Target::parse(text).unwrap();
        assert_eq!((target.user.as_deref(), target.host.as_str(), target.port), (user, host, port), "{text}");
    }

    #[test]
    fn parses_ssh_style_machine_addresses() {
        reads("host-1", None, "host-1", None);
        reads("core@10.0.0.1:2222", Some("core"), "10.0.0.1", Some(2222));
        reads("fd00::1", None, "fd00::1", None);
        reads("core@[fd00::1]:2222", Some("core"), "fd00::1", Some(2222));
        reads("[fd00::1]", None, "fd00::1", None);
        for wrong in [
            "",
            "@a",
            "a:",
            "a:0",
            "a:70000",
            "a b",
            "-oProxyCommand=x",
            "core@-x",
            "[::1",
            "a;b",
            "a@[::1]x",
        ] {
            assert!(Target::parse(wrong).is_err(), "{wrong}");
        }
    }

    #[test]
    fn a_machine_cannot_be_in_a_list_twice() {
        assert_eq!(parse_list("a, b").unwrap().len(), 2);
        assert_eq!(
            parse_list("a,core@a").unwrap_err().to_string(),
            "a is listed twice: list each machine once"
        );
        assert!(parse_list("a,,b").is_err());
    }

    #[test]
    fn a_file_has_machines_with_metadata_and_comments() {
        let targets = parse_file("# ours\ncore@a  role=web,disk=ssd # fast\n\nb:23\n").unwrap();
        assert_eq!(targets[0].metadata["disk"], "ssd");
        assert_eq!((targets[1].name.as_str(), targets[1].port), ("b:23", Some(23)));
        for (text, message) in [
            ("a\nb role\n", "line 2: `role` is not valid metadata"),
            ("a role=web x\n", "line 1: unexpected word `x`"),
            ("a\n\n;b\n", "line 3: `;b` is not a valid machine"),
            ("# nobody\n", "no machines are listed"),
        ] {
            assert!(parse_file(text).unwrap_err().to_string().starts_with(message), "{text}");
        }
    }
}
