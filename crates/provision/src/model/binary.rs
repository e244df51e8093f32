//! The source of the binary on a machine: preinstalled, downloaded, or copied from a container image.

use std::collections::BTreeMap;
use std::fmt;
use std::str::FromStr;

use corediscover_base::architecture::Architecture;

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
    /// Like `Download`, but each machine selects the entry for its architecture. There is at least one entry.
    PerArchitecture(BTreeMap<Architecture, Download>),
}

/// The binary for one architecture.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Download {
    pub url: Url,
    /// SHA-512 of the binary, in lower case.
    pub sha512: String,
}

impl Binary {
    /// Combines the values of a repeated `--binary`, or the items of a list in a spec file.
    ///
    /// # Errors
    /// If one of the two has no architecture, or if they have the same architecture, digest or URL.
    pub fn and(self, other: Self) -> Result<Self, SpecError> {
        let (Self::PerArchitecture(mut downloads), Self::PerArchitecture(more)) = (self, other) else {
            return Err(SpecError::SeveralBinaries);
        };
        for (architecture, download) in more {
            if downloads.contains_key(&architecture) {
                return Err(SpecError::ArchitectureTwice(architecture));
            }
            if downloads.values().any(|known| known.sha512 == download.sha512 || known.url == download.url) {
                return Err(SpecError::SameDigest);
            }
            downloads.insert(architecture, download);
        }
        Ok(Self::PerArchitecture(downloads))
    }

    /// The values of `--binary` that describe this source.
    pub(super) fn entries(&self) -> Vec<String> {
        match self {
            Self::Path(path) => vec![format!("path={path}")],
            Self::Download { url, sha512 } => vec![format!("url={url},sha512={sha512}")],
            Self::Image(name) => vec![format!("image={name}")],
            Self::PerArchitecture(downloads) => downloads
                .iter()
                .map(|(name, Download { url, sha512 })| format!("arch={name},url={url},sha512={sha512}"))
                .collect(),
        }
    }

    /// The URL and the digest of the binary, if all machines download the same file.
    pub(super) fn only_download(&self) -> Option<(&Url, &str)> {
        match self {
            Self::Download { url, sha512 } => Some((url, sha512)),
            Self::PerArchitecture(downloads) if downloads.len() == 1 => {
                downloads.values().next().map(|download| (&download.url, download.sha512.as_str()))
            }
            Self::Path(_) | Self::Image(_) | Self::PerArchitecture(_) => None,
        }
    }

    /// Returns a line for a unit that makes the unit fail if there is no binary for the machine's architecture,
    /// or `None` if the architectures are not known.
    ///
    /// The 32-bit Raspberry Pi OS boots a 64-bit kernel. The binary runs there, but `SystemCallArchitectures=native`
    /// makes the 32-bit systemd kill it.
    pub(super) fn architecture_check(&self) -> Option<String> {
        let Self::PerArchitecture(downloads) = self else { return None };
        let names: Vec<&str> = downloads.keys().copied().map(Architecture::name).collect();
        Some(format!(
            "ExecStartPre=/bin/sh -c 'if test \"$$(getconf LONG_BIT 2>/dev/null)\" = 32; then \\\n    \
             echo \"corediscover needs a 64-bit operating system, and this one is 32-bit\" >&2; exit 1; fi; \\\n  \
             arch=$$(uname -m); case $$arch in {}) exit 0;; esac; \\\n  \
             echo \"there is no corediscover binary for $$arch, only for {}: add one with --binary arch=$$arch,url=URL,sha512=DIGEST \
             or with serve-provision --program FILE, and provision this machine again\" >&2; \\\n  \
             exit 1'",
            names.join("|"),
            names.join(" and "),
        ))
    }
}

impl Default for Binary {
    fn default() -> Self {
        Self::Path(BINARY_PATH.to_owned())
    }
}

impl fmt::Display for Binary {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.entries().join(" "))
    }
}

impl FromStr for Binary {
    type Err = SpecError;
    /// Parses one entry, or several entries with `arch=` that are separated by spaces.
    fn from_str(text: &str) -> Result<Self, SpecError> {
        match text.split_once(' ') {
            Some((first, rest)) if text.starts_with("arch=") && rest.trim_start().starts_with("arch=") => {
                rest.split_whitespace()
                    .try_fold(parse_entry(first)?, |binary, entry| binary.and(parse_entry(entry)?))
            }
            _ => parse_entry(text),
        }
    }
}

/// Parses a source, which may start or end with `arch=NAME`.
fn parse_entry(text: &str) -> Result<Binary, SpecError> {
    let named = match text.strip_prefix("arch=") {
        Some(rest) => Some(rest.split_once(',').ok_or(SpecError::ArchitectureWithoutUrl)?),
        // A URL can contain `,arch=` too, but then the digest follows.
        None => text
            .rsplit_once(",arch=")
            .filter(|(_, name)| !name.contains(','))
            .map(|(source, name)| (name, source)),
    };
    let Some((name, source)) = named else { return parse_source(text) };
    let architecture: Architecture = name.parse()?;
    let Binary::Download { url, sha512 } = parse_source(source)? else {
        return Err(SpecError::ArchitectureWithoutUrl);
    };
    Ok(Binary::PerArchitecture(BTreeMap::from([(architecture, Download { url, sha512 })])))
}

fn parse_source(text: &str) -> Result<Binary, SpecError> {
    let (kind, value) = text.split_once('=').ok_or_else(|| SpecError::Binary(text.to_owned()))?;
    match kind {
        "path" => parse_path(value).map(Binary::Path),
        "image" => parse_image(value).map(Binary::Image),
        "url" => {
            let (url, digest) = value.rsplit_once(",sha512=").ok_or(SpecError::Digest)?;
            if !is_digest(digest, SHA512_DIGITS) {
                return Err(SpecError::Digest);
            }
            // These are several entries that were joined with a comma.
            if url.contains(",sha512=") && url.contains("url=") {
                return Err(SpecError::SeveralBinaries);
            }
            Ok(Binary::Download { url: url.parse()?, sha512: digest.to_ascii_lowercase() })
        }
        _ => Err(SpecError::Binary(text.to_owned())),
    }
}

/// Returns a shell command that symlinks the binary at `path` into the `PATH`, or `None` if it is already
/// there. The command does not overwrite an existing file, and does nothing if the directory is read-only, as
/// on Flatcar.
pub(super) fn link_line(path: &str) -> Option<String> {
    let dir = path.rsplit_once('/').map_or("", |(dir, _)| dir);
    let (link_directory, _) = LINK_PATH.rsplit_once('/')?;
    let is_found = [link_directory, "/usr/bin", "/bin"].contains(&dir);
    (!is_found)
        .then(|| format!("test -e {LINK_PATH} || test ! -w {link_directory} || ln -sf {path} {LINK_PATH}"))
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
    fn the_architecture_comes_first_or_last_and_is_not_taken_from_the_url() {
        let source = format!("url=https://a.example/c?os=linux,arch=amd64,sha512={}", "ab".repeat(64));
        assert!(matches!(source.parse::<Binary>(), Ok(Binary::Download { .. })));
        for text in [format!("arch=arm64,{source}"), format!("{source},arch=aarch64")] {
            assert_eq!(text.parse::<Binary>().unwrap().to_string(), format!("arch=aarch64,{source}"));
        }
        let both = format!("arch=x86_64,url=http://a/b,sha512={} arch=aarch64,{source}", "cd".repeat(64));
        assert_eq!(both.parse::<Binary>().unwrap().to_string(), both);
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
