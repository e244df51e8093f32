//! The value of a flag that has an environment variable, together with the place that it came from.

use std::ffi::OsStr;

use clap::builder::{StringValueParser, TypedValueParser, ValueParserFactory};
use clap::parser::ValueSource;
use clap::{Arg, Command};
use corediscover_fleet::commands::machines::ListSource;

/// Comparing a value with its variable cannot find the source, because a flag may repeat the variable's value.
#[derive(Clone)]
pub(super) struct Sourced {
    text: String,
    is_flag: bool,
}

impl Sourced {
    /// The value, unless it is empty.
    pub(super) fn text(&self) -> Option<&str> {
        Some(self.text.as_str()).filter(|text| !text.is_empty())
    }

    /// Whether the command line has a value that is not empty.
    pub(super) fn is_explicit(&self) -> bool {
        self.is_flag && !self.text.is_empty()
    }

    pub(super) fn list_source(machines: Option<&Self>) -> ListSource {
        if machines.is_some_and(|list| list.is_flag) { ListSource::Flag } else { ListSource::Environment }
    }

    pub(super) fn into_text(self) -> String {
        self.text
    }
}

#[derive(Clone)]
pub(super) struct SourcedParser;

impl ValueParserFactory for Sourced {
    type Parser = SourcedParser;

    fn value_parser() -> SourcedParser {
        SourcedParser
    }
}

impl TypedValueParser for SourcedParser {
    type Value = Sourced;

    fn parse_ref(&self, command: &Command, arg: Option<&Arg>, value: &OsStr) -> Result<Sourced, clap::Error> {
        self.parse_ref_(command, arg, value, ValueSource::CommandLine)
    }

    fn parse_ref_(
        &self,
        command: &Command,
        arg: Option<&Arg>,
        value: &OsStr,
        source: ValueSource,
    ) -> Result<Sourced, clap::Error> {
        let text = StringValueParser::new().parse_ref(command, arg, value)?;
        Ok(Sourced { text, is_flag: source == ValueSource::CommandLine })
    }
}
