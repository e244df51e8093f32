//! Splits HCL into tokens.

use std::fmt;
use std::str::Chars;

use serde_json::Number;

use super::{HclError, number};
use crate::text::{LineEnds, is_wrong_quote};

#[derive(Debug, Clone, PartialEq)]
pub(super) enum Token {
    /// A key, `true` or `false`.
    Word(String),
    /// A quoted string or a heredoc.
    Text(String),
    Number(Number),
    Assign,
    Comma,
    Open,
    Close,
    OpenList,
    CloseList,
    End,
}

/// Errors are logged, so they do not quote values, which may be secrets.
impl fmt::Display for Token {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Word(_) => f.write_str("a word"),
            Self::Text(_) => f.write_str("a string"),
            Self::Number(_) => f.write_str("a number"),
            Self::Assign => f.write_str("`=`"),
            Self::Comma => f.write_str("`,`"),
            Self::Open => f.write_str("`{`"),
            Self::Close => f.write_str("`}`"),
            Self::OpenList => f.write_str("`[`"),
            Self::CloseList => f.write_str("`]`"),
            Self::End => f.write_str("the end of the input"),
        }
    }
}

pub(super) struct Lexer<'a> {
    text: &'a str,
    rest: Chars<'a>,
    /// Start of the last token, in bytes.
    begin: usize,
    /// The 1-based line of the last token.
    line: usize,
    line_ends: LineEnds,
}

impl<'a> Lexer<'a> {
    pub(super) fn new(text: &'a str, line_ends: LineEnds) -> Self {
        // Windows editors may write a byte order mark.
        let text = text.strip_prefix('\u{feff}').unwrap_or(text);
        Self { text, rest: text.chars(), begin: 0, line: 1, line_ends }
    }

    /// Returns the 1-based line of the last token.
    pub(super) fn line(&self) -> usize {
        self.line
    }

    /// Creates an error at the position of the last token.
    pub(super) fn fault(&self, message: impl Into<String>) -> HclError {
        let before = self.text.get(..self.begin).unwrap_or(self.text);
        let line = self.line;
        let column =
            before.chars().rev().take_while(|character| !self.line_ends.contains(*character)).count() + 1;
        HclError { line, column, message: message.into() }
    }

    fn peek(&self) -> Option<char> {
        self.rest.clone().next()
    }

    fn take_while(&mut self, wanted: impl Fn(char) -> bool) -> &'a str {
        let rest = self.rest.as_str();
        let end = rest.find(|character| !wanted(character)).unwrap_or(rest.len());
        let (taken, after) = rest.split_at(end);
        self.rest = after.chars();
        taken
    }

    fn rest_of_line(&mut self) -> &'a str {
        let line_ends = self.line_ends;
        self.take_while(|character| !line_ends.contains(character))
    }

    fn strip(&mut self, prefix: &str) -> bool {
        let after = self.rest.as_str().strip_prefix(prefix);
        if let Some(after) = after {
            self.rest = after.chars();
        }
        after.is_some()
    }

    /// Skips spaces and comments.
    fn skip(&mut self) -> Result<(), HclError> {
        loop {
            self.take_while(char::is_whitespace);
            let begin = self.text.len() - self.rest.as_str().len();
            let passed = self.text.get(self.begin..begin).unwrap_or_default();
            self.line += self.line_ends.normalize(passed).matches('\n').count();
            self.begin = begin;
            if self.strip("#") || self.strip("//") {
                self.rest_of_line();
            } else if self.strip("/*") {
                match self.rest.as_str().split_once("*/") {
                    Some((_, after)) => self.rest = after.chars(),
                    None => return Err(self.fault("a comment is not closed: `*/` is missing")),
                }
            } else {
                return Ok(());
            }
        }
    }

    pub(super) fn next(&mut self) -> Result<Token, HclError> {
        self.skip()?;
        let Some(first) = self.peek() else { return Ok(Token::End) };
        let single = match first {
            '=' => Some(Token::Assign),
            ',' => Some(Token::Comma),
            '{' => Some(Token::Open),
            '}' => Some(Token::Close),
            '[' => Some(Token::OpenList),
            ']' => Some(Token::CloseList),
            _ => None,
        };
        if let Some(token) = single {
            self.rest.next();
            return Ok(token);
        }
        let in_word = |character: char| character.is_alphanumeric() || matches!(character, '_' | '-' | '.');
        match first {
            '"' => self.quoted(),
            '<' if self.strip("<<") => self.heredoc(),
            '0'..='9' | '-' => {
                let text = self.take_while(|character| in_word(character) || character == '+');
                number(text)
                    .map(Token::Number)
                    .ok_or_else(|| self.fault("this is not a number, and a string needs quotes"))
            }
            letter if letter.is_alphabetic() || letter == '_' => {
                Ok(Token::Word(self.take_while(in_word).to_owned()))
            }
            other if is_wrong_quote(other) => {
                Err(self.fault(format!("strings need plain double quotes, `\"`, not `{other}`")))
            }
            other => Err(self.fault(format!("unexpected character {other:?}"))),
        }
    }

    fn quoted(&mut self) -> Result<Token, HclError> {
        self.rest.next();
        let mut text = String::new();
        // A quote inside `${…}` does not end the string.
        let mut braces = 0_usize;
        loop {
            match self.rest.next() {
                Some('"') if braces == 0 => return Ok(Token::Text(text)),
                Some('\n') if braces == 0 => {
                    return Err(self.fault("a string is not closed on its line: `\"` is missing"));
                }
                Some('\\') if braces == 0 => text.push(self.escaped()?),
                Some('$') if self.peek() == Some('{') => {
                    self.rest.next();
                    text.push_str("${");
                    braces += 1;
                }
                Some(character) => {
                    match character {
                        '{' if braces > 0 => braces += 1,
                        '}' => braces = braces.saturating_sub(1),
                        _ => {}
                    }
                    text.push(character);
                }
                None => return Err(self.fault("a string is not closed: `\"` is missing")),
            }
        }
    }

    fn escaped(&mut self) -> Result<char, HclError> {
        let digits = match self.rest.next() {
            Some('n') => return Ok('\n'),
            Some('t') => return Ok('\t'),
            Some('r') => return Ok('\r'),
            Some('a') => return Ok('\u{7}'),
            Some('b') => return Ok('\u{8}'),
            Some('f') => return Ok('\u{c}'),
            Some('v') => return Ok('\u{b}'),
            Some(same @ ('"' | '\\')) => return Ok(same),
            Some('x') => 2,
            Some('u') => 4,
            Some('U') => 8,
            other => {
                let shown = other.map_or_else(String::new, String::from);
                return Err(self.fault(format!("`\\{shown}` is not a valid HCL escape sequence")));
            }
        };
        let code: String = self.rest.by_ref().take(digits).collect();
        u32::from_str_radix(&code, 16)
            .ok()
            .filter(|_| code.len() == digits)
            .and_then(char::from_u32)
            .ok_or_else(|| self.fault(format!("`{code}` is not a valid character code")))
    }

    /// Reads a heredoc up to its closing delimiter. With `<<-`, the delimiter's indentation is removed from
    /// all lines.
    fn heredoc(&mut self) -> Result<Token, HclError> {
        let indented = self.strip("-");
        let word = self.rest_of_line().trim_end_matches('\r');
        if word.is_empty() || !word.chars().all(|character| character.is_alphanumeric() || character == '_') {
            return Err(self.fault("`<<` must be followed by a heredoc delimiter and a line break"));
        }
        // In a file whose lines end with LF, a CR within a line belongs to the heredoc's content.
        let has_line_feed = self.rest.as_str().trim_start_matches('\r').starts_with('\n');
        let line_end = if has_line_feed { '\n' } else { '\r' };
        self.take_while(|character| character != line_end);
        self.rest.next();
        let mut lines: Vec<&str> = Vec::new();
        while !self.rest.as_str().is_empty() {
            let line = self.take_while(|character| character != line_end);
            let content = line.trim_end_matches('\r');
            if content.trim_start() == word {
                let blanks = if indented { content.len() - content.trim_start().len() } else { 0 };
                let is_blank = |line: &str| line.get(..blanks).is_some_and(|start| start.trim().is_empty());
                let cut = if lines.iter().all(|line| line.is_empty() || is_blank(line)) { blanks } else { 0 };
                let shown = lines.iter().map(|line| format!("{}\n", line.get(cut..).unwrap_or_default()));
                return Ok(Token::Text(shown.collect()));
            }
            lines.push(content);
            self.rest.next();
        }
        Err(self.fault(format!("the heredoc <<{word} is not closed: a line with only {word} is missing")))
    }
}
