//! How a machine gets the binary: it is installed already, downloaded, or copied from a container image.

use std::fmt;
use std::str::FromStr;

use super::endpoint::is_plain_path;
use super::etcd::Url;
use super::spec::SpecError;

/// Usual path of the binary on the machines. CoreOS and Flatcar have a read-only `/usr`.
pub const BINARY_PATH: &str = "/opt/bin/corediscover";
/// A link to it, for people: `/opt/bin` is on the `PATH` of CoreOS and Flatcar, and of no other system.
pub const LINK_PATH: &str = "/usr/local/bin/corediscover";
/// Path of the binary in an image made by `make image`.
pub const IMAGE_BINARY_PATH: &str = "/bin/corediscover";
/// Longest image name in bytes: 255 for the repository and 128 for the tag (OCI distribution specification).
const IMAGE_BYTES_MAX: usize = 384;
/// Hexadecimal digits of a SHA-512 digest.
pub const SHA512_DIGITS: usize = 128;

/// How a machine gets the binary.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Binary {
    /// It is installed already, at this path.
    Path(String),
    /// It is downloaded at the first boot, and used only if it has this digest.
    Download {
        /// Its URL.
        url: Url,
        /// SHA-512 of the binary, in lower case.
        sha512: String,
    },
    /// It is copied from this container image.
    Image(String),
}

impl Default for Binary {
    fn default() -> Self {
        Self::Path(BINARY_PATH.to_owned())
    }
}

impl fmt::Display for Binary {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Path(path) => write!(f, "path={path}"),
            Self::Download { url, sha512 } => write!(f, "url={url},sha512={sha512}"),
            Self::Image(name) => write!(f, "image={name}"),
        }
    }
}

impl FromStr for Binary {
    type Err = SpecError;
    fn from_str(text: &str) -> Result<Self, SpecError> {
        let (kind, value) = text.split_once('=').ok_or_else(|| SpecError::Binary(text.to_owned()))?;
        match kind {
            "path" => parse_path(value).map(Self::Path),
            "image" => parse_image(value).map(Self::Image),
            "url" => {
                let (url, digest) = value.rsplit_once(",sha512=").ok_or(SpecError::Digest)?;
                if !is_digest(digest, SHA512_DIGITS) {
                    return Err(SpecError::Digest);
                }
                Ok(Self::Download { url: url.parse()?, sha512: digest.to_ascii_lowercase() })
            }
            _ => Err(SpecError::Binary(text.to_owned())),
        }
    }
}

/// The line for a shell by which people find the program at `path` by its name; `None` if they do anyway. It keeps another program
/// of that name, and changes nothing where the folder is read-only, as on Flatcar.
pub(super) fn link_line(path: &str) -> Option<String> {
    let folder = path.rsplit_once('/').map_or("", |(folder, _)| folder);
    let (link_folder, _) = LINK_PATH.rsplit_once('/')?;
    let is_found = [link_folder, "/usr/bin", "/bin"].contains(&folder);
    (!is_found)
        .then(|| format!("test -e {LINK_PATH} || test ! -w {link_folder} || ln -sf {path} {LINK_PATH}"))
}

/// Whether the text is a digest with this number of hexadecimal digits.
pub(super) fn is_digest(text: &str, digits: usize) -> bool {
    text.len() == digits && text.bytes().all(|byte| byte.is_ascii_hexdigit())
}

fn parse_path(text: &str) -> Result<String, SpecError> {
    if !is_plain_path(text) {
        return Err(SpecError::Path(text.to_owned()));
    }
    if text.starts_with("/tmp/") || text.starts_with("/var/tmp/") {
        return Err(SpecError::TemporaryPath(text.to_owned()));
    }
    Ok(text.to_owned())
}

/// Checks that an image name has only characters that registries allow.
///
/// # Errors
/// With the text, if it is not a valid name.
pub fn parse_image(text: &str) -> Result<String, SpecError> {
    let plain = |byte: u8| byte.is_ascii_alphanumeric() || b"/._-:@".contains(&byte);
    let fits = (1..=IMAGE_BYTES_MAX).contains(&text.len())
        && text.starts_with(|first: char| first.is_ascii_alphanumeric())
        && text.ends_with(|last: char| last.is_ascii_alphanumeric() || last == '_' || last == '-')
        && text.bytes().all(plain);
    if fits { Ok(text.to_owned()) } else { Err(SpecError::Image(text.to_owned())) }
}

#[cfg(test)]
mod tests {
    use super::{BINARY_PATH, Binary, link_line};

    #[test]
    fn the_binary_has_a_path_an_image_or_a_url_with_digest() {
        let digest = "AB".repeat(64);
        let binary: Binary = format!("url=https://a.example/c?x=1,2,sha512={digest}").parse().unwrap();
        let expected = digest.to_ascii_lowercase();
        assert!(
            matches!(&binary, Binary::Download { url, sha512 } if url.as_str() == "https://a.example/c?x=1,2" && *sha512 == expected)
        );
        assert_eq!("path=/usr/bin/cd".parse(), Ok(Binary::Path("/usr/bin/cd".to_owned())));
        let image = "registry.example:5000/corediscover:1";
        assert_eq!(format!("image={image}").parse(), Ok(Binary::Image(image.to_owned())));
    }

    #[test]
    fn people_find_the_program_by_its_name() {
        for there in ["/usr/bin/corediscover", "/usr/local/bin/corediscover"] {
            assert_eq!(link_line(there), None);
        }
        let line = link_line(BINARY_PATH).unwrap();
        assert!(line.ends_with(" || ln -sf /opt/bin/corediscover /usr/local/bin/corediscover"), "{line}");
    }

    #[track_caller]
    fn refused(text: &str, part: &str) {
        let error = text.parse::<Binary>().unwrap_err().to_string();
        assert!(error.contains(part), "{text}: {error}");
    }

    #[test]
    fn an_invalid_source_of_the_binary_is_refused() {
        refused("/opt/bin/corediscover", "not a valid source of the binary");
        refused("url=https://a.example/c", "sha512sum");
        refused("url=https://a.example/c,sha512=12", "sha512sum");
        refused("path=bin/x", "absolute path");
        refused("path=/opt/../x", "absolute path");
        refused("path=/opt/b in", "absolute path");
        refused("path=/tmp/corediscover", "emptied at boot");
        refused("image=", "not an image name");
        refused("image=a;b", "not an image name");
    }
}
