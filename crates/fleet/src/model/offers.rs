//! What an SSH server offers before encryption begins (`SSH_MSG_KEXINIT`, RFC 4253 section 7.1), to name what client and
//! server lack in common.

use ssh_key::encoding::Decoder;

use super::wire;

/// Number of the message.
const KEXINIT: u8 = 20;
/// Length of the random value at its begin.
const COOKIE_BYTES: usize = 16;

/// The algorithms of a server, by purpose.
#[derive(Debug, PartialEq, Eq)]
pub struct Offers<'a> {
    /// Key exchanges.
    pub exchanges: Vec<&'a str>,
    /// Kinds of host keys.
    pub host_keys: Vec<&'a str>,
    /// Ciphers for what the client sends.
    pub ciphers: Vec<&'a str>,
}

impl<'a> Offers<'a> {
    /// Reads the message; `None` if it is another one.
    pub fn parse(message: &'a [u8]) -> Option<Self> {
        let lists = message.strip_prefix(&[KEXINIT])?.get(COOKIE_BYTES..)?;
        let mut decoder = Decoder::from_bytes(lists).ok()?;
        let mut names =
            || Some(wire::text(&mut decoder, lists)?.split(',').filter(|name| is_algorithm(name)).collect());
        Some(Self { exchanges: names()?, host_keys: names()?, ciphers: names()? })
    }
}

/// Markers among the key exchanges only announce extensions.
fn is_algorithm(name: &str) -> bool {
    !name.is_empty() && !name.starts_with("ext-info-") && !name.starts_with("kex-strict-")
}

/// What to say if two lists have nothing in common.
pub fn nothing_in_common(what: &str, theirs: &[&str], ours: &[&str]) -> Option<String> {
    let ours: Vec<&str> = ours.iter().copied().filter(|name| is_algorithm(name)).collect();
    let is_lacking = !ours.iter().any(|name| theirs.contains(name));
    is_lacking.then(|| {
        format!(
            "the machine has only {what} that `fleet` lacks: {}; `fleet` has {}",
            theirs.join(", "),
            ours.join(", ")
        )
    })
}

#[cfg(test)]
mod tests {
    use super::{Offers, nothing_in_common};

    #[test]
    fn the_kind_of_algorithm_without_a_common_one_is_named() {
        let string =
            |text: &str| [&u32::try_from(text.len()).unwrap().to_be_bytes()[..], text.as_bytes()].concat();
        let lists =
            ["sntrup761x25519-sha512,kex-strict-s-v00@openssh.com", "ssh-ed25519,ssh-rsa", "aes256-ctr", ""];
        let message = [&[20][..], &[7; 16], &lists.map(string).concat()].concat();
        let offers = Offers::parse(&message).unwrap();
        assert_eq!(offers.host_keys, ["ssh-ed25519", "ssh-rsa"]);
        let ours = ["curve25519-sha256", "kex-strict-c-v00@openssh.com"];
        assert_eq!(
            nothing_in_common("key exchanges", &offers.exchanges, &ours).unwrap(),
            "the machine has only key exchanges that `fleet` lacks: sntrup761x25519-sha512; `fleet` has curve25519-sha256"
        );
        assert_eq!(nothing_in_common("ciphers", &offers.ciphers, &["aes256-ctr"]), None);
        assert_eq!(Offers::parse(&message[..40]), None);
        assert_eq!(Offers::parse(&message[1..]), None);
    }
}
