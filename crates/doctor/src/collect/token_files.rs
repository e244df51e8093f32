//! Reads the secrets that our units use, and checks who else can read them.

use std::path::{Path, PathBuf};

use anyhow::Context as _;
use corediscover_base::secret::Secret;
use corediscover_catalog::acl::{MachineToken, SecurityMode};
use corediscover_client::read_token_file;
use corediscover_host::files::read_at_most;
use corediscover_host::modes::is_world_readable;
use corediscover_host::unit_files::{self, UnitFile};

use crate::gaps::gap;
use crate::model::coverage::{Gap, Reason};
use crate::model::token_source::{self, Source};
use crate::model::tokens::{Origin, Problem, UnitToken};

/// Maximum size of an environment file or a configuration file.
const FILE_BYTES_MAX: u64 = 1 << 20;

/// Finds a unit's token. The secret is empty if the unit has no token, and `None` if there is none to test.
pub(super) fn read(
    unit: &'static str,
    kind: MachineToken,
    file: &UnitFile,
    mode: SecurityMode,
) -> Result<(UnitToken, Option<Secret>), Gap> {
    unit_files::check_readable(unit).map_err(gap)?;
    let texts = file.texts();
    if kind == MachineToken::Template {
        reject_configured_token(&token_source::arguments(&texts))?;
    }
    let mut environment = Vec::new();
    for path in token_source::environment_files(unit, &texts) {
        let content = content(literal(&path)?)?;
        environment.push((path, content));
    }
    let mut problems = Vec::new();
    let may_read_copy = kind == MachineToken::Registrator || token_source::runs_as_root(&texts);
    let (origin, secret) = match token_source::find(unit, &texts, &environment) {
        None if mode == SecurityMode::Off => (Origin::Anonymous, Some(Secret::default())),
        None if !may_read_copy => {
            problems.push(Problem::Unusable(
                "it does not run as root, so it cannot read its machine token".to_owned(),
            ));
            (Origin::Anonymous, None)
        }
        // Root's token has no copy. It is checked with the other tokens in the data directory.
        None if kind == MachineToken::Root => (Origin::Machine, None),
        None => (Origin::Machine, secret_in(&kind.run_path(), &mut problems)?),
        Some(Source::Value { secret, file }) => {
            if file.as_ref().map_or(Ok(true), |path| is_exposed(Path::new(path)))? {
                problems.push(Problem::Exposed(file.clone()));
            }
            (Origin::Operator(file.unwrap_or_else(|| "the unit's settings".to_owned())), Some(secret))
        }
        Some(Source::File(path) | Source::Credential { copy: path, original: None }) => {
            let secret = secret_in(literal(&path)?, &mut problems)?;
            (Origin::Operator(path), secret)
        }
        Some(Source::Credential { copy, original: Some(path) }) => {
            let secret = secret_in(literal(&path)?, &mut problems)?;
            // The copy exists only while the unit runs.
            let running = secret_in(Path::new(&copy), &mut Vec::new())?;
            if secret.is_some() && running.is_some() && running != secret {
                problems.push(Problem::Outdated);
            }
            (Origin::Operator(path), secret)
        }
    };
    Ok((UnitToken { unit, kind, origin, problems }, secret))
}

/// Whether the file exists and is world-readable.
pub(super) fn is_exposed(path: &Path) -> Result<bool, Gap> {
    let check = || anyhow::Ok(path.try_exists()? && is_world_readable(path)?);
    check().with_context(|| format!("cannot inspect {}", path.display())).map_err(gap)
}

fn secret_in(path: &Path, problems: &mut Vec<Problem>) -> Result<Option<Secret>, Gap> {
    if is_exposed(path)? {
        problems.push(Problem::Exposed(Some(path.display().to_string())));
    }
    let why = match read_token_file(path).map_err(gap) {
        Ok(secret) if secret.is_empty() => format!("{} is empty", path.display()),
        Ok(secret) => return Ok(Some(secret)),
        Err(gap) if gap.reason == Reason::Root => return Err(gap),
        Err(gap) => gap.detail,
    };
    problems.push(Problem::Unusable(why));
    Ok(None)
}

/// Rejects a path that systemd would expand or resolve, because it would be reported as missing.
fn literal(path: &str) -> Result<&Path, Gap> {
    if !path.starts_with('/') || path.contains(['%', '$', '*', '?', '[']) {
        return Err(Reason::Unsupported.gap(format!("{path} is not a literal absolute path")));
    }
    Ok(Path::new(path))
}

/// A missing file counts as empty. If the unit requires the file, it fails, and another check reports that.
fn content(path: &Path) -> Result<String, Gap> {
    let bytes = read_at_most(path, FILE_BYTES_MAX).map_err(gap)?;
    Ok(String::from_utf8_lossy(&bytes.unwrap_or_default()).into_owned())
}

/// Fails if the configuration of `template` may set a token, which would take precedence over the unit's.
fn reject_configured_token(arguments: &[String]) -> Result<(), Gap> {
    let mut paths: Vec<PathBuf> =
        token_source::flag_values(arguments, &["config"]).iter().map(PathBuf::from).collect();
    while let Some(path) = paths.pop() {
        if path.is_dir() {
            let entries =
                path.read_dir().with_context(|| format!("cannot read {}", path.display())).map_err(gap)?;
            paths.extend(entries.flatten().map(|entry| entry.path()));
        } else if content(&path)?.split(|c: char| !c.is_alphanumeric()).any(|word| word == "token") {
            return Err(Reason::Unsupported.gap(format!("{} may set a token", path.display())));
        }
    }
    Ok(())
}
