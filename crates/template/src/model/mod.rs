//! Templates that are filled from the catalog: consul-template's language, and tera's with the same functions.
//!
//! Rendering is pure. A template asks [`Facts`] about the world, and what is not known yet comes back with the text as
//! missing; the caller finds it out and renders again, until nothing is missing. Only then is the text good.

mod answer;
mod error;
mod functions;
#[cfg(any(test, feature = "testing"))]
pub mod fuzz;
mod native;
mod print;
mod query;
mod question;
mod run;
mod syntax;
#[cfg(test)]
mod tests;
mod value;

use std::collections::BTreeSet;
use std::sync::Arc;

use corediscover_model::address;
use jiff::Timestamp;

pub use self::answer::{Answer, AnswerError};
pub use self::error::{Phase, TemplateError};
pub use self::question::{Question, Scope};
use self::run::{Session, Source};

/// What is known of the world.
pub trait Facts {
    /// The answer to a question, if there is one already.
    fn get(&self, question: &Question) -> Option<Arc<Answer>>;

    /// A variable of the environment.
    fn env(&self, name: &str) -> Option<String>;

    /// The time.
    fn now(&self) -> Timestamp;

    /// Fills `bytes` with unpredictable ones.
    fn random(&self, bytes: &mut [u8]);

    /// The addresses of this machine, for `sockaddr`.
    ///
    /// # Errors
    /// Why they cannot be read.
    fn addresses(&self) -> Result<address::Facts, String>;

    /// Runs a program for `plugin` and gives its standard output.
    ///
    /// # Errors
    /// Why it did not run, or how it failed.
    fn plugin(&self, program: &str, arguments: &[String]) -> Result<Vec<u8>, String>;

    /// The file of a time zone (RFC 9636), such as `Europe/Berlin`; `Local` is that of this machine. Without one, times
    /// are in UTC.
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

/// How a template is read.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Options {
    /// The language.
    pub language: Language,
    /// What begins an action; empty for `{{`.
    pub left_delimiter: String,
    /// What ends it; empty for `}}`.
    pub right_delimiter: String,
    /// Whether a missing key of a map is an error.
    pub error_on_missing_key: bool,
    /// Functions that may not be called. `*` at the end of a name stands for anything.
    pub function_denylist: Vec<String>,
    /// The folder that files of `file` must be in; empty for any.
    pub sandbox_path: String,
}

/// A template that was read without a mistake.
#[derive(Debug)]
pub struct Template(Body);

#[derive(Debug)]
enum Body {
    Go(Source),
    Tera(Box<native::Engine>),
}

/// What a template gave.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Rendered {
    /// The text. Keys can hold any bytes, so it may be no UTF-8.
    pub text: Vec<u8>,
    /// All questions that were asked.
    pub asked: BTreeSet<Question>,
    /// Those for which the text is not complete: there is no answer yet, or there is one that `key`, `safeLs` or
    /// `safeTree` does not accept.
    pub missing: BTreeSet<Question>,
    /// What `writeToFile` wants written, in order, once nothing is missing.
    pub files: Vec<FileToWrite>,
    /// What `spew_dump` and `spew_printf` print on standard output.
    pub printed: Vec<u8>,
}

/// A file that a template writes beside its own text.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FileToWrite {
    /// Where.
    pub path: String,
    /// Name or number of its owner; empty for the one of this process.
    pub user: String,
    /// Name or number of its group; empty for the one of this process.
    pub group: String,
    /// Its permissions.
    pub mode: u32,
    /// Whether the text is added to what is there.
    pub append: bool,
    /// The text.
    pub text: Vec<u8>,
}

impl Template {
    /// Reads a template. `name` is for errors: the path of its file. The text is mostly UTF-8, but other bytes stay as they
    /// are.
    ///
    /// # Errors
    /// Names the place of the first mistake.
    pub fn parse(name: &str, text: impl AsRef<[u8]>, options: &Options) -> Result<Self, TemplateError> {
        let text = text.as_ref();
        if options.language == Language::Tera {
            return Ok(Self(Body::Tera(Box::new(native::Engine::parse(name, text, options)?))));
        }
        let or = |own: &'_ String, usual: &str| if own.is_empty() { usual.to_owned() } else { own.clone() };
        let (left, right) = (or(&options.left_delimiter, "{{"), or(&options.right_delimiter, "}}"));
        let trees = syntax::parse(text, left.as_bytes(), right.as_bytes()).map_err(|fault| {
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
        Ok(Self(Body::Go(Source {
            name: name.to_owned(),
            text: text.to_vec(),
            trees,
            options: options.clone(),
        })))
    }

    /// Fills the template with what is known.
    ///
    /// # Errors
    /// Names the place and the function that failed. Like consul-template, a template can fail because an answer is not
    /// there yet: [`TemplateError::missing`] has the questions.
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
