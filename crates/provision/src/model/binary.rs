//! The source of the binary on a machine: preinstalled, downloaded, or copied from a container image.

use std::fmt;
use std::str::FromStr;

use super::endpoint::is_plain_path;
use super::etcd::Url;
use super::spec::SpecError;

/// Default path of the binary on the machines. CoreOS and Flatcar have a read-only `/usr`.
pub const BINARY_PATH: &str = "/opt/bin/corediscover";
/// Symlink to the binary for interactive use. Only CoreOS and Flatcar have `/opt/bin` on the `PATH`.
pub const LINK_PATH: &str = "/usr/local/bin/corediscover";
/// Path of the binary in an image made by `make image`.
pub const IMAGE_BINARY_PATH: &str = "/bin/corediscover";
/// Maximum length of an image name in bytes: 255 for the repository and 128 for the tag (OCI distribution
/// specification).
const IMAGE_BYTES_MAX: usize = 384;
/// Number of hex digits in a SHA-512 digest.
pub const SHA512_DIGITS: usize = 128;

/// How a machine gets the binary.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Binary {
    /// Preinstalled at this path.
    Path(String),
    /// Downloaded on first boot, and used only if its digest matches.
    Download {
        url: Url,
        /// SHA-512 of the binary, in lower case.
        sha512: String,
    },
    /// Copied from this container image.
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

/// Returns a shell command that symlinks the binary at `path` into the `PATH`, or `None` if it is already
/// there. The command does not overwrite an existing file, and does nothing if the directory is read-only, as
/// on Flatcar.
pub(super) fn link_line(path: &str) -> Option<String> {
    let dir = path.rsplit_once('/').map_or("", |(dir, _)| dir);
    let (link_folder, _) = LINK_PATH.rsplit_once('/')?;
    let is_found = [link_folder, "/usr/bin", "/bin"].contains(&dir);
    (!is_found)
        .then(|| format!("test -e {LINK_PATH} || test ! -w {link_folder} || ln -sf {path} {LINK_PATH}"))
}

/// Whether `text` consists of exactly `digits` hex digits.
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
/// If `text` is not a valid image name.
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
    fn parses_path_image_and_url_with_digest() {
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
    fn links_the_binary_unless_it_is_on_the_path() {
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
    fn rejects_invalid_binary_sources() {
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
