//! Parses the address source, the setting that selects how a machine finds its advertise address.

use std::fmt;
use std::str::FromStr;

use super::template;

/// Maximum length of an interface name (Linux's `IFNAMSIZ` minus the trailing NUL).
const INTERFACE_BYTES_MAX: usize = 15;
/// Prefix of the form `interface:NAME`.
const INTERFACE_PREFIX: &str = "interface:";

/// An error from parsing an [`AddressSource`].
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum AddressSourceError {
    /// None of the known forms.
    #[error(
        "`{0}` is not an address source: use private, public, auto, interface:NAME or a template such as \
         {{{{ GetInterfaceIP \"eth0\" }}}}"
    )]
    Unknown(String),
    /// Not a valid interface name.
    #[error(
        "`{0}` is not a valid interface name: use 1 to {INTERFACE_BYTES_MAX} letters, digits and `.-_:@`"
    )]
    Interface(String),
    /// The template contains a line break or another control character.
    #[error("the template contains a line break or another control character: write it on one line")]
    ControlCharacter,
    /// The template is invalid.
    #[error("invalid template: {0}")]
    Template(#[from] template::TemplateError),
}

/// The method by which a machine finds its advertise address.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub enum AddressSource {
    /// The private address that coreos-cloudinit, coreos-metadata or Afterburn wrote to a file.
    #[default]
    Private,
    /// The public address from the same files, for clusters across several networks or clouds.
    Public,
    /// The private address from those files, else the address of the default route.
    Auto,
    /// The first usable address of this interface.
    Interface(String),
    /// The result of a go-sockaddr template, as in Consul.
    Template(String),
}

impl AddressSource {
    /// The variable of `/etc/environment` that holds this address on old CoreOS. Other programs read it too.
    pub fn variable(&self) -> &'static str {
        match self {
            Self::Public => "COREOS_PUBLIC_IPV4",
            Self::Private | Self::Auto | Self::Interface(_) | Self::Template(_) => "COREOS_PRIVATE_IPV4",
        }
    }

    /// The placeholder that coreos-cloudinit replaces with the address. coreos-cloudinit supports only
    /// `$public_ipv4` and `$private_ipv4`.
    pub fn substitution(&self) -> &'static str {
        match self {
            Self::Public => "$public_ipv4",
            Self::Private | Self::Auto | Self::Interface(_) | Self::Template(_) => "$private_ipv4",
        }
    }
}

/// Formats the source in the syntax that users write.
impl fmt::Display for AddressSource {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Private => f.write_str("private"),
            Self::Public => f.write_str("public"),
            Self::Auto => f.write_str("auto"),
            Self::Interface(name) => write!(f, "{INTERFACE_PREFIX}{name}"),
            Self::Template(text) => f.write_str(text),
        }
    }
}

impl FromStr for AddressSource {
    type Err = AddressSourceError;
    fn from_str(text: &str) -> Result<Self, AddressSourceError> {
        match text {
            "private" => Ok(Self::Private),
            "public" => Ok(Self::Public),
            "auto" => Ok(Self::Auto),
            text if text.contains("{{") => {
                // The template has to fit on one line of a systemd unit.
                if text.contains(char::is_control) {
                    return Err(AddressSourceError::ControlCharacter);
                }
                template::parse(text)?;
                Ok(Self::Template(text.to_owned()))
            }
            text => match text.strip_prefix(INTERFACE_PREFIX) {
                Some(name) => interface_name(name).map(Self::Interface),
                None => Err(AddressSourceError::Unknown(text.to_owned())),
            },
        }
    }
}

/// Validates an interface name. Only characters that need no quoting in systemd units and shells are allowed.
///
/// # Errors
/// Fails if the name is invalid.
pub fn interface_name(text: &str) -> Result<String, AddressSourceError> {
    let plain = |byte: u8| byte.is_ascii_alphanumeric() || b".-_:@".contains(&byte);
    let fits = (1..=INTERFACE_BYTES_MAX).contains(&text.len()) && text.bytes().all(plain);
    if fits { Ok(text.to_owned()) } else { Err(AddressSourceError::Interface(text.to_owned())) }
}

#[cfg(test)]
mod tests {
    use super::AddressSource;

    #[test]
    fn source_round_trips_through_display() {
        for text in ["private", "public", "auto", "interface:eth0", r#"{{ GetInterfaceIP "eth0" }}"#] {
            assert_eq!(text.parse::<AddressSource>().unwrap().to_string(), text);
        }
    }

    #[test]
    fn error_for_invalid_source_names_the_valid_forms() {
        for (text, part) in [
            ("", "interface:NAME"),
            ("eth0", "interface:NAME"),
            ("10.0.0.1", "interface:NAME"),
            ("interface:", "valid interface name"),
            ("interface:a b", "valid interface name"),
            ("interface:0123456789abcdef", "valid interface name"),
            ("{{ GetMyIP }}", "GetMyIP"),
            ("{{ GetPrivateIP\n}}", "line break"),
        ] {
            let error = text.parse::<AddressSource>().unwrap_err().to_string();
            assert!(error.contains(part), "{text}: {error}");
        }
    }
}
