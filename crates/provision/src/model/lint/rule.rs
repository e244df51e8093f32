//! Lint rules and severities.

/// Severity of a finding. Only errors make the command fail. Each rule has a default severity, which an
/// individual finding can override.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum Severity {
    /// The machine rejects, ignores or misinterprets the input.
    Error,
    /// The input may fail on some machines, or later.
    Warning,
    /// The input works, or the outcome depends on something outside the file.
    Info,
}

impl Severity {
    /// The label used in the output.
    pub fn word(self) -> &'static str {
        match self {
            Self::Error => "error",
            Self::Warning => "warning",
            Self::Info => "info",
        }
    }
}

/// A lint rule. Its name is part of the JSON output.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum Rule {
    /// A line that is too long for fleet.
    LineTooLong,
    /// A comment inside a continued line. systemd skips it, but fleet fails.
    CommentInContinuation,
    /// An option before the first section, which systemd ignores without a message.
    OptionBeforeSection,
    /// A line that is not an option, or a malformed section header.
    NotAnOption,
    /// A key in `[X-Fleet]` that fleet does not recognise.
    FleetKey,
    /// Keys in `[X-Fleet]` that some versions of fleet do not accept together.
    FleetCombination,
    /// `[Install]` in a unit for fleet.
    FleetInstall,
    /// An invalid or missing unit name.
    UnitName,
    /// A unit that nothing starts: it is enabled or is a standalone file, but has no `[Install]` section.
    NotInstallable,
    /// A script or binary in a temporary directory.
    TemporaryScript,
    /// Docker's API, open to everyone who can reach the machine.
    DockerOnTcp,
    /// `sleep` for a fixed time instead of waiting for a condition.
    Sleep,
    /// A cleanup command that fails if there is nothing to remove.
    CleanupMustNotFail,
    /// A variable of `/etc/environment` that may be empty.
    AddressUnchecked,
    /// A download that may take longer than systemd's start timeout.
    DownloadTimeout,
    /// DNS is published for UDP only, so clients cannot retry over TCP after a truncated answer.
    DnsOnlyUdp,
    /// A host port that two units publish.
    PortClash,
    /// The first line is not exactly `#cloud-config`.
    Header,
    /// A value that YAML parsers read differently.
    Ambiguous,
    /// A string without quotes. Only our own output has to follow this rule.
    Unquoted,
    /// URLs in a flow list, which coreos-cloudinit's YAML parser cannot read.
    FlowList,
    /// A tab in the indentation.
    Tab,
    /// Not YAML, or not JSON.
    NotYaml,
    /// A duplicate key, whose first value is lost.
    DuplicateKey,
    /// `${private_ipv4}`, which coreos-cloudinit does not replace.
    BracedVariable,
    /// Two adjacent variables, of which only the first is replaced.
    AdjacentVariables,
    /// A variable that is directly followed by a letter or digit.
    VariableRunsOn,
    /// A variable of coreos-cloudinit in a file for another program.
    ForeignVariable,
    /// A key that is ignored.
    UnknownKey,
    /// A value of the wrong type.
    WrongType,
    /// A value that is rejected.
    InvalidValue,
    /// A key for a program that Container Linux has dropped.
    Deprecated,
    /// An invalid discovery URL.
    DiscoveryUrl,
    /// Content that does not match its encoding, or a file in an encoding that the machine does not read.
    Encoding,
    /// A key in the wrong place.
    Misplaced,
    /// A value of `manage_etc_hosts` that makes coreos-cloudinit ignore the rest of the file.
    EtcHosts,
    /// A file under `/usr`, which is read-only.
    FilePath,
    /// A YAML document after the first one.
    SecondDocument,
    /// A script with Windows line endings.
    LineEnds,
    /// Syntax or names that only old versions use.
    OldSyntax,
    /// An octal file mode that is read as a decimal number.
    DecimalMode,
    /// An unknown version.
    Version,
    /// A download without a hash.
    Unverified,
    /// Two entries for the same path or name.
    Twice,
    /// A kind of user-data that is recognised, but not checked.
    NotLookedAt,
}

impl Rule {
    /// The default severity of findings for this rule.
    pub fn severity(self) -> Severity {
        match self {
            Self::LineTooLong
            | Self::CommentInContinuation
            | Self::OptionBeforeSection
            | Self::NotAnOption
            | Self::FleetCombination
            | Self::UnitName
            | Self::Header
            | Self::FlowList
            | Self::Tab
            | Self::NotYaml
            | Self::AdjacentVariables
            | Self::InvalidValue
            | Self::Encoding
            | Self::EtcHosts
            | Self::FilePath
            | Self::Version
            | Self::SecondDocument
            | Self::LineEnds
            | Self::Twice => Severity::Error,
            Self::FleetKey
            | Self::FleetInstall
            | Self::NotInstallable
            | Self::TemporaryScript
            | Self::DockerOnTcp
            | Self::CleanupMustNotFail
            | Self::AddressUnchecked
            | Self::DownloadTimeout
            | Self::DnsOnlyUdp
            | Self::PortClash
            | Self::DuplicateKey
            | Self::BracedVariable
            | Self::VariableRunsOn
            | Self::ForeignVariable
            | Self::UnknownKey
            | Self::WrongType
            | Self::Deprecated
            | Self::DiscoveryUrl
            | Self::DecimalMode
            | Self::Unverified => Severity::Warning,
            Self::Sleep
            | Self::Ambiguous
            | Self::OldSyntax
            | Self::Unquoted
            | Self::Misplaced
            | Self::NotLookedAt => Severity::Info,
        }
    }

    /// Whether the rule is only for our own output. Users' files need no quotes around simple strings.
    pub fn is_for_us(self) -> bool {
        self == Self::Unquoted
    }

    /// Whether `coreos-cloudinit -validate` has this rule too.
    pub fn is_original(self) -> bool {
        matches!(
            self,
            Self::Header
                | Self::UnknownKey
                | Self::WrongType
                | Self::InvalidValue
                | Self::Deprecated
                | Self::DiscoveryUrl
                | Self::Encoding
                | Self::Misplaced
                | Self::FilePath
        )
    }

    /// The name in JSON: `line-too-long`.
    pub fn name(self) -> String {
        let mut name = String::new();
        for character in format!("{self:?}").chars() {
            if character.is_ascii_uppercase() && !name.is_empty() {
                name.push('-');
            }
            name.push(character.to_ascii_lowercase());
        }
        name
    }
}
