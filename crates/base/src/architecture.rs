//! The processor architectures that the binary is built for, and how to recognise them in an ELF header.

use std::fmt;
use std::str::FromStr;

/// A processor architecture that the binary is built for.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Architecture {
    X86_64,
    Aarch64,
}

/// A name that denotes no supported architecture.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0:?} is not a supported architecture; use x86_64 (also amd64) or aarch64 (also arm64)")]
pub struct UnknownArchitecture(pub String);

/// The reason why a file is not a binary for a supported architecture. The message is a clause such as
/// "it is a script, not an ELF binary", which the caller puts after the name of the file.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum NotAProgram {
    #[error("it is empty")]
    Empty,
    #[error("it is {0}, not an ELF binary")]
    OtherFormat(&'static str),
    #[error("it is not an ELF binary")]
    UnknownFormat,
    #[error("it ends inside its ELF header")]
    Truncated,
    #[error("it is a {0} ELF binary, not one for x86_64 or aarch64")]
    OtherLayout(&'static str),
    #[error("it is an ELF binary for another architecture than x86_64 or aarch64 (e_machine is {0})")]
    OtherMachine(u16),
}

/// The first bytes of files that are easily mistaken for the binary.
const OTHER_FORMATS: [(&[u8], &str); 6] = [
    (b"#!", "a script"),
    (b"\x1f\x8b", "a gzip archive"),
    (b"!<arch>\ndebian", "a Debian package"),
    (b"hsqs", "a SquashFS image"),
    (b"\xcf\xfa\xed\xfe", "a macOS binary"),
    (b"<", "an HTML or XML document"),
];

impl Architecture {
    pub const ALL: [Self; 2] = [Self::X86_64, Self::Aarch64];

    /// The name that `uname -m` prints on Linux.
    pub fn name(self) -> &'static str {
        match self {
            Self::X86_64 => "x86_64",
            Self::Aarch64 => "aarch64",
        }
    }

    /// The name in systemd's `ConditionArchitecture=` and in `ARCHITECTURE=` of a system extension.
    pub fn systemd_name(self) -> &'static str {
        match self {
            Self::X86_64 => "x86-64",
            Self::Aarch64 => "arm64",
        }
    }

    /// Reads the architecture from the first 20 bytes of a binary. elf(5) describes the fields.
    pub fn of_elf(bytes: &[u8]) -> Result<Self, NotAProgram> {
        if bytes.is_empty() {
            return Err(NotAProgram::Empty);
        }
        if !bytes.starts_with(b"\x7fELF") {
            let format = OTHER_FORMATS.iter().find(|(magic, _)| bytes.starts_with(magic));
            return Err(
                format.map_or(NotAProgram::UnknownFormat, |&(_, name)| NotAProgram::OtherFormat(name))
            );
        }
        let Some(&[_, _, _, _, class, byte_order, .., low, high]) = bytes.first_chunk::<20>() else {
            return Err(NotAProgram::Truncated);
        };
        match (class, byte_order, u16::from_le_bytes([low, high])) {
            (1, _, _) => Err(NotAProgram::OtherLayout("32-bit")),
            (_, 2, _) => Err(NotAProgram::OtherLayout("big-endian")),
            (_, _, 62) => Ok(Self::X86_64),
            (_, _, 183) => Ok(Self::Aarch64),
            (_, _, machine) => Err(NotAProgram::OtherMachine(machine)),
        }
    }
}

impl fmt::Display for Architecture {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.pad(self.name())
    }
}

impl FromStr for Architecture {
    type Err = UnknownArchitecture;

    /// Accepts the names that Linux, Debian, Docker and systemd use.
    fn from_str(name: &str) -> Result<Self, Self::Err> {
        match name {
            "x86_64" | "x86-64" | "amd64" => Ok(Self::X86_64),
            "aarch64" | "arm64" => Ok(Self::Aarch64),
            _ => Err(UnknownArchitecture(name.to_owned())),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn header(class: u8, byte_order: u8, machine: u8) -> Vec<u8> {
        [&b"\x7fELF"[..], &[class, byte_order], &[0; 12], &[machine, 0]].concat()
    }

    #[test]
    fn every_name_of_an_architecture_is_parsed() {
        for architecture in Architecture::ALL {
            assert_eq!(architecture.to_string().parse(), Ok(architecture));
            assert_eq!(architecture.systemd_name().parse(), Ok(architecture));
        }
        assert_eq!("amd64".parse(), Ok(Architecture::X86_64));
        let error = "armv7l".parse::<Architecture>().unwrap_err().to_string();
        assert!(error.contains("armv7l") && error.contains("aarch64"), "{error}");
    }

    #[test]
    fn the_elf_header_determines_the_architecture() {
        assert_eq!(Architecture::of_elf(&header(2, 1, 62)), Ok(Architecture::X86_64));
        assert_eq!(Architecture::of_elf(&header(2, 1, 183)), Ok(Architecture::Aarch64));
    }

    #[test]
    fn the_error_describes_a_file_that_is_not_a_supported_binary() {
        for (bytes, expected) in [
            (Vec::new(), "empty"),
            (b"#!/bin/sh\n".to_vec(), "a script"),
            (b"hello".to_vec(), "not an ELF binary"),
            (b"\x7fELF\x02\x01".to_vec(), "ends inside"),
            (header(1, 1, 62), "32-bit"),
            (header(2, 2, 183), "big-endian"),
            (header(2, 1, 243), "243"),
        ] {
            let error = Architecture::of_elf(&bytes).unwrap_err().to_string();
            assert!(error.contains(expected), "{error}");
        }
    }
}
