//! `corediscover lint`: finds lines in user-data and unit files that a machine would reject or misinterpret.

use std::io::Read as _;
use std::path::{Path, PathBuf};

use anyhow::Context as _;
use corediscover_host::hint::{WithHint as _, fault};
use corediscover_provision::model::lint::{Finding, Language, Severity, Source, original};
use serde_json::json;

use super::{EXIT_FAILED, EXIT_SUCCESS, Output};

/// Maximum input size in bytes. No provider accepts more than 64 KiB of user-data.
const FILE_BYTES_MAX: usize = 256 << 10;
/// Magic bytes of a gzip file.
const GZIP: &[u8] = &[0x1f, 0x8b];

/// The language to read the file as.
#[derive(Clone, Copy, clap::ValueEnum)]
enum LanguageArg {
    CloudConfig,
    CloudInit,
    Ignition,
    Butane,
    Unit,
    DropIn,
    Compose,
    SpecFile,
}

impl From<LanguageArg> for Language {
    fn from(language: LanguageArg) -> Self {
        match language {
            LanguageArg::CloudConfig => Self::CloudConfig,
            LanguageArg::CloudInit => Self::CloudInit,
            LanguageArg::Ignition => Self::Ignition,
            LanguageArg::Butane => Self::Butane,
            LanguageArg::Unit => Self::Unit,
            LanguageArg::DropIn => Self::DropIn,
            LanguageArg::Compose => Self::Compose,
            LanguageArg::SpecFile => Self::SpecFile,
        }
    }
}

/// Arguments of `lint`.
#[derive(clap::Args)]
pub(crate) struct Args {
    /// User-data or unit file to check; `-` reads standard input.
    file: PathBuf,
    /// Language of the file [default: detected from its name and content].
    #[arg(long = "as", value_name = "LANGUAGE", value_enum)]
    language: Option<LanguageArg>,
    /// Fail on warnings too, as `coreos-cloudinit -validate` does.
    #[arg(long)]
    strict: bool,
    /// Print exactly what `coreos-cloudinit -validate` would print, and fail on any finding.
    #[arg(long, conflicts_with_all = ["language", "json"])]
    compat: bool,
    /// Print JSON.
    #[arg(long)]
    json: bool,
}

pub(crate) fn run(args: Args, output: &mut Output) -> anyhow::Result<u8> {
    let name = args.file.display().to_string();
    let bytes = read(&args.file)?;
    let file_name = args.file.file_name().map_or_default(|name| name.to_string_lossy().into_owned());
    let source = Source::read(&file_name, &bytes, args.language.map(Language::from))
        .with_context(|| name.clone())
        .hint("the machine would not read this file either")?;
    if args.compat {
        let findings = original(&source.with_mark());
        let lines: String = findings.iter().map(|finding| format!("{}\n", finding.original())).collect();
        output.data(&lines)?;
        return Ok(if findings.is_empty() { EXIT_SUCCESS } else { EXIT_FAILED });
    }
    let language = source.language.name();
    let mut findings = source.lint();
    findings.retain(|finding| !finding.rule.is_for_us());
    if args.json {
        output.data(&format!("{:#}\n", as_json(&name, language, &findings)))?;
    } else {
        for finding in &findings {
            let Finding { line, column, severity, reason, fix, .. } = finding;
            output
                .data(&format!("{name}:{line}:{column}: {}: {reason}\n    fix: {fix}\n", severity.word()))?;
        }
        if findings.is_empty() {
            output.note(&format!("{name}: no findings, read as {language}"));
        } else {
            output.note(&format!("{name}: read as {language}; use `--as` to choose another language"));
        }
    }
    let fails = |finding: &Finding| args.strict || finding.severity == Severity::Error;
    Ok(if findings.iter().any(fails) { EXIT_FAILED } else { EXIT_SUCCESS })
}

fn as_json(name: &str, language: &str, findings: &[Finding]) -> serde_json::Value {
    let entries = findings.iter().map(|finding| {
        json!({
            "file": name,
            "language": language,
            "line": finding.line,
            "column": finding.column,
            "severity": finding.severity.word(),
            "rule": finding.rule.name(),
            "reason": finding.reason,
            "fix": finding.fix,
        })
    });
    entries.collect()
}

fn read(path: &Path) -> anyhow::Result<Vec<u8>> {
    let limit = u64::try_from(FILE_BYTES_MAX).unwrap_or(u64::MAX).saturating_add(1);
    let mut bytes = Vec::new();
    let result = if path.as_os_str() == "-" {
        std::io::stdin().lock().take(limit).read_to_end(&mut bytes)
    } else {
        std::fs::File::open(path).and_then(|file| file.take(limit).read_to_end(&mut bytes))
    };
    result
        .with_context(|| format!("cannot read {}", path.display()))
        .hint("give a file, or `-` for standard input")?;
    if bytes.len() > FILE_BYTES_MAX {
        let message = format!("{} is larger than {FILE_BYTES_MAX} bytes", path.display());
        return Err(fault(
            message,
            "no provider accepts user-data of that size: have the machine download the large parts",
        ));
    }
    if bytes.starts_with(GZIP) {
        let message = format!("{} is compressed with gzip", path.display());
        return Err(fault(message, "decompress it first: `gunzip -c FILE | corediscover lint -`"));
    }
    Ok(bytes)
}
