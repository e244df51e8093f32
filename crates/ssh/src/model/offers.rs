//! Parses the algorithms that an SSH server offers (`SSH_MSG_KEXINIT`, RFC 4253 section 7.1), to explain a
//! failed algorithm negotiation.

use ssh_key::encoding::Decoder;

use super::wire;

/// Message number of `SSH_MSG_KEXINIT`.
const KEXINIT: u8 = 20;
/// Length of the random cookie at the start of the message.
const COOKIE_BYTES: usize = 16;

/// The algorithms of a server, by purpose.
#[derive(Debug, PartialEq, Eq)]
pub struct Offers<'a> {
    /// Key exchange algorithms.
    pub exchanges: Vec<&'a str>,
    /// Host key algorithms.
    pub host_keys: Vec<&'a str>,
    /// Client-to-server ciphers.
    pub ciphers: Vec<&'a str>,
    /// Client-to-server message authentication codes.
    pub macs: Vec<&'a str>,
}

impl<'a> Offers<'a> {
    /// Parses the message. Returns `None` if it is not a valid `SSH_MSG_KEXINIT`.
    pub fn parse(message: &'a [u8]) -> Option<Self> {
        let lists = message.strip_prefix(&[KEXINIT])?.get(COOKIE_BYTES..)?;
        let mut decoder = Decoder::from_bytes(lists).ok()?;
        let mut names =
            || Some(wire::text(&mut decoder, lists)?.split(',').filter(|name| is_algorithm(name)).collect());
        let (exchanges, host_keys, ciphers) = (names()?, names()?, names()?);
        // The server-to-client ciphers come before the MACs.
        let _: Vec<&str> = names()?;
        Some(Self { exchanges, host_keys, ciphers, macs: names()? })
    }
}

/// Filters out the pseudo-algorithms in the key exchange list, which only announce extensions.
fn is_algorithm(name: &str) -> bool {
    !name.is_empty() && !name.starts_with("ext-info-") && !name.starts_with("kex-strict-")
}

/// Returns an error message if the two lists have no algorithm in common.
pub fn nothing_in_common(what: &str, theirs: &[&str], ours: &[&str]) -> Option<String> {
    let ours: Vec<&str> = ours.iter().copied().filter(|name| is_algorithm(name)).collect();
    let is_lacking = !ours.iter().any(|name| theirs.contains(name));
    is_lacking.then(|| {
        format!(
            "the machine offers only {what} that `fleet` does not support: {}; `fleet` supports {}",
            theirs.join(", "),
            ours.join(", ")
        )
    })
}

#[cfg(test)]
mod tests {
    use super::{Offers, nothing_in_common};

    #[test]
    fn reports_algorithm_category_with_no_match() {
        let string =
            |text: &str| [&u32::try_from(text.len()).unwrap().to_be_bytes()[..], text.as_bytes()].concat();
        let lists = [
            "sntrup761x25519-sha512,kex-strict-s-v00@openssh.com",
            "ssh-ed25519,ssh-rsa",
            "aes256-ctr",
            "",
            "umac-64@openssh.com",
        ];
        let message = [&[20][..], &[7; 16], &lists.map(string).concat()].concat();
        let offers = Offers::parse(&message).unwrap();
        assert_eq!(offers.host_keys, ["ssh-ed25519", "ssh-rsa"]);
        assert_eq!(offers.macs, ["umac-64@openssh.com"]);
        let ours = ["curve25519-sha256", "kex-strict-c-v00@openssh.com"];
        assert_eq!(
            nothing_in_common("key exchanges", &offers.exchanges, &ours).unwrap(),
            "the machine offers only key exchanges that `fleet` does not support: sntrup761x25519-sha512; \
             `fleet` supports curve25519-sha256"
        );
        assert_eq!(nothing_in_common("ciphers", &offers.ciphers, &["aes256-ctr"]), None);
        assert_eq!(Offers::parse(&message[..40]), None);
        assert_eq!(Offers::parse(&message[1..]), None);
    }
}
