//! The template engines: consul-template's Go template language, and Tera with the same functions.
//!
//! Rendering is pure. A template gets all external data from [`Facts`], and queries that have no result yet
//! are returned as missing along with the output. The caller fetches them and renders again. The output is
//! only valid once nothing is missing.

mod answer;
mod error;
mod functions;
#[cfg(any(test, feature = "testing"))]
pub mod fuzz;
mod names;
mod native;
mod print;
mod query;
mod question;
mod run;
mod syntax;
#[cfg(test)]
mod tests;
mod value;
mod vault;

use std::collections::BTreeSet;
use std::sync::Arc;

use corediscover_base::address;
use jiff::Timestamp;

pub use self::answer::{Answer, AnswerError};
pub use self::error::{Phase, TemplateError};
pub use self::question::{Question, Scope};
use self::run::{Session, Source};
pub use self::vault::{Operation, VaultQuery};

/// The source of all external data for a template.
pub trait Facts {
    /// Returns the result of a query, if it is already available.
    fn get(&self, question: &Question) -> Option<Arc<Answer>>;

    /// Returns the value of an environment variable.
    fn env(&self, name: &str) -> Option<String>;

    /// Returns the current time.
    fn now(&self) -> Timestamp;

    /// Fills `bytes` with random data.
    fn random(&self, bytes: &mut [u8]);

    /// The addresses of this machine, for `sockaddr`.
    ///
    /// # Errors
    /// If the addresses cannot be read.
    fn addresses(&self) -> Result<address::Facts, String>;

    /// Runs a program for `plugin` and returns its standard output.
    ///
    /// # Errors
    /// If the program cannot be started or fails.
    fn plugin(&self, program: &str, arguments: &[String]) -> Result<Vec<u8>, String>;

    /// Returns the `TZif` data (RFC 9636) of a time zone such as `Europe/Berlin`. `Local` is this machine's
    /// zone. If `None` is returned, times are in UTC.
    fn time_zone(&self, _name: &str) -> Option<Vec<u8>> {
        None
    }
}

/// The language of a template.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Language {
    /// Go's `text/template` with consul-template's functions.
    #[default]
    Go,
    /// Tera, with the same functions.
    Tera,
}

/// Options for parsing and rendering a template.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Options {
    pub language: Language,
    /// The opening delimiter of an action; empty for `{{`.
    pub left_delimiter: String,
    /// The closing delimiter of an action; empty for `}}`.
    pub right_delimiter: String,
    /// Whether accessing a missing map key is an error.
    pub error_on_missing_key: bool,
    /// Functions that must not be called. A trailing `*` matches any suffix.
    pub function_denylist: Vec<String>,
    /// The directory that the `file` function is restricted to; empty for no restriction.
    pub sandbox_path: String,
    /// A file in which `pkiCert` looks for its last certificate, in addition to the templates' destinations. It is usually
    /// empty, because only templates with the same value share a certificate.
    pub destination: String,
}

/// A parsed template.
#[derive(Debug)]
pub struct Template(Body);

#[derive(Debug)]
enum Body {
    Go(Box<Source>),
    Tera(Box<native::Engine>),
}

/// The result of rendering a template.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Rendered {
    /// The output. It may not be valid UTF-8, because KV values can hold any bytes.
    pub text: Vec<u8>,
    /// All queries that the template used.
    pub asked: BTreeSet<Question>,
    /// The queries that keep the output incomplete: they have no result yet, or a result that `key`, `safeLs`
    /// or `safeTree` does not accept.
    pub missing: BTreeSet<Question>,
    /// The files requested by `writeToFile`, to be written in order once nothing is missing.
    pub files: Vec<FileToWrite>,
    /// The output of `spew_dump` and `spew_printf`, for standard output.
    pub printed: Vec<u8>,
}

/// An additional file that a template writes with `writeToFile`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FileToWrite {
    pub path: String,
    /// The owner's name or UID; empty for the user of this process.
    pub user: String,
    /// The group's name or GID; empty for the group of this process.
    pub group: String,
    pub mode: u32,
    /// Whether to append to the existing content.
    pub append: bool,
    pub text: Vec<u8>,
}

impl Template {
    /// Parses a template. `name` identifies it in errors, and is usually the path of its file. Bytes that are
    /// not valid UTF-8 are preserved.
    ///
    /// # Errors
    /// If the template is invalid. The error has the position of the first problem.
    pub fn parse(name: &str, text: impl AsRef<[u8]>, options: &Options) -> Result<Self, TemplateError> {
        let text = text.as_ref();
        if options.language == Language::Tera {
            return Ok(Self(Body::Tera(Box::new(native::Engine::parse(name, text, options)?))));
        }
        let or = |own: &'_ String, usual: &str| if own.is_empty() { usual.to_owned() } else { own.clone() };
        let (left, right) = (or(&options.left_delimiter, "{{"), or(&options.right_delimiter, "}}"));
        let (trees, deprecated) =
            syntax::parse(text, left.as_bytes(), right.as_bytes()).map_err(|fault| {
                let (line, column) = error::position(text, fault.at);
                TemplateError {
                    phase: Phase::Parse,
                    file: name.to_owned(),
                    line,
                    column,
                    context: String::new(),
                    message: fault.message,
                    missing: BTreeSet::new(),
                }
            })?;
        let warnings = deprecated.into_iter().map(|(function, (successor, at))| {
            let (line, column) = error::position(text, at);
            format!("{name}:{line}:{column}: the function `{function}` is deprecated; use `{successor}`")
        });
        Ok(Self(Body::Go(Box::new(Source {
            name: name.to_owned(),
            text: text.to_vec(),
            trees,
            warnings: warnings.collect(),
            options: options.clone(),
        }))))
    }

    /// Warnings about the deprecated functions that the template uses.
    pub(crate) fn warnings(&self) -> &[String] {
        match &self.0 {
            Body::Go(source) => &source.warnings,
            Body::Tera(_) => &[],
        }
    }

    /// Renders the template with the data that is currently available.
    ///
    /// # Errors
    /// If rendering fails. The error has the position and the function that failed. As in consul-template, a
    /// template can fail because a result has not arrived yet; [`TemplateError::missing`] lists those
    /// queries.
    pub fn render(&self, facts: &dyn Facts) -> Result<Rendered, TemplateError> {
        let source = match &self.0 {
            Body::Go(source) => source,
            Body::Tera(engine) => return engine.render(facts),
        };
        let mut session = Session::new(Some(source), &source.options, facts);
        let text = run::text(source, &mut session)?;
        Ok(Rendered { text, ..session.result })
    }
}
