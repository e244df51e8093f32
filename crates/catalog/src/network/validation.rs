//! Checks names and keys before they are proposed. These rules can change without affecting the replay of a log.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;

/// A network's name is a DNS label.
const NAME_BYTES_MAX: usize = 63;
const KEY_BYTES: usize = 32;
const DOCKER_NAMES: [&str; 7] =
    ["bridge", "container", "default", "docker_gwbridge", "host", "ingress", "none"];
const DNS_KEYWORDS: [&str; 8] = ["addr", "connect", "dc", "network", "node", "query", "service", "virtual"];

/// Checks the name of a new network. The error names the fix.
pub fn check_name(name: &str) -> Result<(), String> {
    let is_alphanumeric = |letter: char| letter.is_ascii_lowercase() || letter.is_ascii_digit();
    if name.len() > NAME_BYTES_MAX
        || !name.starts_with(is_alphanumeric)
        || !name.chars().all(|letter| is_alphanumeric(letter) || matches!(letter, '-' | '_'))
    {
        Err(format!(
            "a network's name must consist of 1 to {NAME_BYTES_MAX} lower-case letters, digits, `-` and `_`, and \
             begin with a letter or digit"
        ))
    } else if DOCKER_NAMES.contains(&name) {
        Err(format!("Docker reserves the network name {name}; choose another name"))
    } else if DNS_KEYWORDS.contains(&name) {
        Err(format!("{name} is a keyword in the cluster's DNS names; choose another name"))
    } else {
        Ok(())
    }
}

/// Checks a WireGuard public key. Only the canonical encoding is accepted, so that keys can be compared as strings.
pub fn check_public_key(key: &str) -> Result<(), String> {
    match STANDARD.decode(key) {
        Ok(bytes) if bytes.len() == KEY_BYTES && bytes != [0; KEY_BYTES] => Ok(()),
        _ => Err(format!(
            "the public key must be {KEY_BYTES} bytes that are not all zero, in base64 as `wg pubkey` prints it"
        )),
    }
}
