//! The lexer for Go templates: splits the source into literal text and the tokens of its actions.

use std::borrow::Cow;

use super::super::value::decode;
use super::quote::quote;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Kind {
    /// A lexical error, with the message as the token's text. It is always the last token.
    Error,
    Bool,
    /// A character with no meaning of its own, such as a comma.
    Char,
    CharConstant,
    Assign,
    Declare,
    Eof,
    /// `.Name`
    Field,
    Identifier,
    LeftDelimiter,
    LeftParen,
    Number,
    Pipe,
    RawString,
    RightDelimiter,
    RightParen,
    Space,
    String,
    Text,
    Variable,
    Dot,
    /// `if`, `end` and the like.
    Keyword,
}

#[derive(Debug, Clone)]
pub(crate) struct Token<'t> {
    pub(crate) kind: Kind,
    /// The byte offset of the token.
    pub(crate) at: usize,
    pub(crate) text: Cow<'t, [u8]>,
}

const KEYWORDS: [&[u8]; 11] = [
    b"block",
    b"break",
    b"continue",
    b"define",
    b"else",
    b"end",
    b"if",
    b"nil",
    b"range",
    b"template",
    b"with",
];

impl Token<'_> {
    pub(crate) fn is(&self, keyword: &str) -> bool {
        self.kind == Kind::Keyword && *self.text == *keyword.as_bytes()
    }

    pub(crate) fn lossy(&self) -> Cow<'_, str> {
        String::from_utf8_lossy(&self.text)
    }

    /// Formats the token as in Go's error messages.
    pub(crate) fn shown(&self) -> String {
        /// Longer tokens are truncated.
        const CHARACTERS_MAX: usize = 10;
        match self.kind {
            Kind::Eof => "EOF".to_owned(),
            Kind::Error => self.lossy().into_owned(),
            Kind::Keyword | Kind::Dot => format!("<{}>", self.lossy()),
            _ if self.text.len() > CHARACTERS_MAX => {
                let start: String = self.lossy().chars().take(CHARACTERS_MAX).collect();
                format!("{}...", quote(start.as_bytes()))
            }
            _ => quote(&self.text),
        }
    }
}

pub(crate) struct Lexer<'t> {
    text: &'t [u8],
    left: &'t [u8],
    right: &'t [u8],
    /// The start offset of the current token.
    start: usize,
    position: usize,
    parens: usize,
    tokens: Vec<Token<'t>>,
}

/// The result of a lexing step. An error stops the lexer.
type Step = Result<(), String>;

/// Tokenizes `text`. The last token is [`Kind::Eof`] or [`Kind::Error`].
pub(crate) fn tokens<'t>(text: &'t [u8], left: &'t [u8], right: &'t [u8]) -> Vec<Token<'t>> {
    let mut lexer = Lexer { text, left, right, start: 0, position: 0, parens: 0, tokens: Vec::new() };
    match lexer.run() {
        Ok(()) => lexer.emit(Kind::Eof),
        Err(reason) => {
            let text = Cow::Owned(reason.into_bytes());
            lexer.tokens.push(Token { kind: Kind::Error, at: lexer.start, text });
        }
    }
    lexer.tokens
}

fn is_blank(byte: u8) -> bool {
    matches!(byte, b' ' | b'\t' | b'\r' | b'\n')
}

/// Whether `text` starts with the trim marker that follows a left delimiter: `-` and whitespace.
fn trims_before(text: &[u8]) -> bool {
    matches!(text, [b'-', blank, ..] if is_blank(*blank))
}

/// Whether `text` starts with the trim marker that precedes a right delimiter: whitespace and `-`.
fn trims_behind(text: &[u8]) -> bool {
    matches!(text, [blank, b'-', ..] if is_blank(*blank))
}

fn blanks_at_start(text: &[u8]) -> usize {
    text.iter().take_while(|byte| is_blank(**byte)).count()
}

const TRIM_LENGTH: usize = 2;

impl<'t> Lexer<'t> {
    fn rest(&self) -> &'t [u8] {
        &self.text[self.position..]
    }

    fn emit(&mut self, kind: Kind) {
        let text = Cow::Borrowed(&self.text[self.start..self.position]);
        self.tokens.push(Token { kind, at: self.start, text });
        self.start = self.position;
    }

    fn skip(&mut self, length: usize) {
        self.position += length;
        self.start = self.position;
    }

    fn peek(&self) -> Option<char> {
        decode(self.rest()).map(|(character, _)| character)
    }

    fn next(&mut self) -> Option<char> {
        let (character, length) = decode(self.rest())?;
        self.position += length;
        Some(character)
    }

    fn run(&mut self) -> Step {
        while let Some(length) = find(self.rest(), self.left) {
            let text = &self.rest()[..length];
            let behind = &self.rest()[length + self.left.len()..];
            let trims = trims_before(behind);
            let blanks =
                if trims { text.iter().rev().take_while(|byte| is_blank(**byte)).count() } else { 0 };
            self.position += length - blanks;
            if self.position > self.start {
                self.emit(Kind::Text);
            }
            self.skip(blanks);
            let marker = if trims { TRIM_LENGTH } else { 0 };
            if behind[marker..].starts_with(b"/*") {
                self.skip(self.left.len() + marker);
                self.comment()?;
                continue;
            }
            self.position += self.left.len();
            self.emit(Kind::LeftDelimiter);
            self.skip(marker);
            self.parens = 0;
            while !self.right_delimiter()? {
                self.word()?;
            }
        }
        self.position = self.text.len();
        if self.position > self.start {
            self.emit(Kind::Text);
        }
        Ok(())
    }

    fn comment(&mut self) -> Step {
        let end = find(self.rest(), b"*/").ok_or("unclosed comment")?;
        self.position += end + 2;
        let (marker, trims) = self.at_right_delimiter().ok_or("comment ends before closing delimiter")?;
        self.position += marker + self.right.len();
        let blanks = if trims { blanks_at_start(self.rest()) } else { 0 };
        self.skip(blanks);
        Ok(())
    }

    /// If a right delimiter comes next, returns the length of its trim marker and whether it has one.
    fn at_right_delimiter(&self) -> Option<(usize, bool)> {
        let rest = self.rest();
        if trims_behind(rest) && rest[TRIM_LENGTH..].starts_with(self.right) {
            return Some((TRIM_LENGTH, true));
        }
        rest.starts_with(self.right).then_some((0, false))
    }

    /// Consumes the right delimiter if it comes next.
    fn right_delimiter(&mut self) -> Result<bool, String> {
        let Some((marker, trims)) = self.at_right_delimiter() else { return Ok(false) };
        if self.parens > 0 {
            return Err("unclosed left paren".to_owned());
        }
        self.skip(marker);
        self.position += self.right.len();
        self.emit(Kind::RightDelimiter);
        if trims {
            self.skip(blanks_at_start(self.rest()));
        }
        Ok(true)
    }

    /// Scans the next token inside an action.
    fn word(&mut self) -> Step {
        let character = self.next().ok_or("unclosed action")?;
        match character {
            ' ' | '\t' | '\r' | '\n' => self.space(),
            '=' => self.emit(Kind::Assign),
            ':' => {
                if self.next() != Some('=') {
                    return Err("expected :=".to_owned());
                }
                self.emit(Kind::Declare);
            }
            '|' => self.emit(Kind::Pipe),
            '"' => self.quoted('"', Kind::String, "unterminated quoted string")?,
            '\'' => self.quoted('\'', Kind::CharConstant, "unterminated character constant")?,
            '`' => {
                let end = find(self.rest(), b"`").ok_or("unterminated raw quoted string")?;
                self.position += end + 1;
                self.emit(Kind::RawString);
            }
            '$' => self.name(Kind::Variable)?,
            '.' if !self.rest().first().is_some_and(u8::is_ascii_digit) => self.name(Kind::Field)?,
            '.' | '+' | '-' | '0'..='9' => {
                self.position = self.start;
                self.number()?;
            }
            character if is_name(character) => self.name(Kind::Identifier)?,
            '(' => {
                self.emit(Kind::LeftParen);
                self.parens += 1;
            }
            ')' => {
                self.emit(Kind::RightParen);
                self.parens = self.parens.checked_sub(1).ok_or("unexpected right paren")?;
            }
            '!'..='~' => self.emit(Kind::Char),
            other => return Err(format!("unrecognized character in action: {}", code(other))),
        }
        Ok(())
    }

    /// Scans the rest of a run of whitespace. The last space may belong to the trim marker in ` -}}`.
    fn space(&mut self) {
        self.position = self.start + blanks_at_start(&self.text[self.start..]);
        let last = self.position - 1;
        let behind = &self.text[last..];
        if trims_behind(behind) && behind[TRIM_LENGTH..].starts_with(self.right) {
            self.position = last;
        }
        if self.position > self.start {
            self.emit(Kind::Space);
        }
    }

    fn quoted(&mut self, mark: char, kind: Kind, fault: &str) -> Step {
        loop {
            let mut character = self.next();
            let is_escaped = character == Some('\\');
            if is_escaped {
                character = self.next();
            }
            match character {
                None | Some('\n') => return Err(fault.to_owned()),
                Some(character) if character == mark && !is_escaped => break,
                Some(_) => {}
            }
        }
        self.emit(kind);
        Ok(())
    }

    /// Scans the rest of a field, variable or identifier.
    fn name(&mut self, kind: Kind) -> Step {
        while self.peek().is_some_and(is_name) {
            self.next();
        }
        let ends = match self.peek() {
            None | Some(' ' | '\t' | '\r' | '\n' | '.' | ',' | '|' | ':' | ')' | '(') => true,
            Some(_) => self.rest().starts_with(self.right),
        };
        if !ends {
            let found = self.peek().map_or_default(code);
            return Err(format!("bad character {found}"));
        }
        let word = &self.text[self.start..self.position];
        self.emit(match kind {
            Kind::Field if word == b"." => Kind::Dot,
            Kind::Identifier if KEYWORDS.contains(&word) => Kind::Keyword,
            Kind::Identifier if word == b"true" || word == b"false" => Kind::Bool,
            kind => kind,
        });
        Ok(())
    }

    fn accept(&mut self, set: &[u8]) -> bool {
        let is_next = self.rest().first().is_some_and(|byte| set.contains(byte));
        self.position += usize::from(is_next);
        is_next
    }

    fn accept_run(&mut self, set: &[u8]) {
        while self.accept(set) {}
    }

    /// Scans a number. The parser checks whether it is valid.
    fn number(&mut self) -> Step {
        self.accept(b"+-");
        let mut digits: &[u8] = b"0123456789_";
        let mut exponent: &[u8] = b"eE";
        if self.accept(b"0") {
            if self.accept(b"xX") {
                (digits, exponent) = (b"0123456789abcdefABCDEF_", b"pP");
            } else if self.accept(b"oO") {
                (digits, exponent) = (b"01234567_", b"");
            } else if self.accept(b"bB") {
                (digits, exponent) = (b"01_", b"");
            }
        }
        self.accept_run(digits);
        if self.accept(b".") {
            self.accept_run(digits);
        }
        if self.accept(exponent) {
            self.accept(b"+-");
            self.accept_run(b"0123456789_");
        }
        self.accept(b"i");
        if self.peek().is_some_and(is_name) {
            self.next();
            return Err(format!("bad number syntax: {}", quote(&self.text[self.start..self.position])));
        }
        self.emit(Kind::Number);
        Ok(())
    }
}

fn is_name(character: char) -> bool {
    character == '_' || character.is_alphanumeric()
}

/// Formats a character like Go's `%#U`: `U+0023 '#'`.
fn code(character: char) -> String {
    format!("U+{:04X} '{character}'", u32::from(character))
}

fn find(text: &[u8], part: &[u8]) -> Option<usize> {
    text.windows(part.len().max(1)).position(|window| window == part)
}
