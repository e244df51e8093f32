//! Parses the contents of actions: pipelines, commands, operands and fields.

use super::super::functions::{self, Function};
use super::super::value::Text;
use super::lexer::{Kind, Token};
use super::nodes::{Command, Operand, Pipe, Term};
use super::number::Number;
use super::parser::{Parsed, Parser};
use super::quote::{quote, unquote};

impl Parser<'_> {
    /// Parses a pipeline up to and including the token `end`.
    pub(super) fn pipeline(&mut self, context: &str, end: Kind) -> Parsed<Pipe> {
        let at = self.peek_after_space().at;
        let (variables, assigns) = self.declarations(context)?;
        let mut commands = Vec::new();
        loop {
            let token = self.peek_after_space().clone();
            match token.kind {
                kind if kind == end => {
                    self.next += 1;
                    break;
                }
                Kind::Bool
                | Kind::CharConstant
                | Kind::Dot
                | Kind::Field
                | Kind::Identifier
                | Kind::Number
                | Kind::RawString
                | Kind::String
                | Kind::Variable
                | Kind::LeftParen => commands.push(self.command()?),
                Kind::Keyword if token.is("nil") => commands.push(self.command()?),
                _ => return self.unexpected(&token, context),
            }
        }
        if commands.is_empty() {
            return self.fault(format!("missing value for {context}"));
        }
        for (position, command) in commands.iter().enumerate().skip(1) {
            let first = command.operands.first().map(|operand| &operand.term);
            if matches!(
                first,
                Some(Term::Bool(_) | Term::Dot | Term::Nil | Term::Number(_) | Term::Text { .. })
            ) {
                return self.fault(format!("non executable command in pipeline stage {}", position + 1));
            }
        }
        Ok(Pipe { at, variables, assigns, commands })
    }

    /// Parses an optional `$x :=`, `$x =` or, in a range, `$i, $x :=`.
    fn declarations(&mut self, context: &str) -> Parsed<(Vec<String>, bool)> {
        let mut names = Vec::new();
        loop {
            let back = self.next;
            let variable = self.peek_after_space().clone();
            if variable.kind != Kind::Variable {
                return Ok((names, false));
            }
            self.next += 1;
            let sign = self.peek_after_space().clone();
            let is_comma = sign.kind == Kind::Char && *sign.text == *b",";
            if !is_comma && !matches!(sign.kind, Kind::Assign | Kind::Declare) {
                self.next = back;
                return Ok((names, false));
            }
            self.next += 1;
            names.push(variable.lossy().into_owned());
            self.variables.push(variable.lossy().into_owned());
            if !is_comma {
                return Ok((names, sign.kind == Kind::Assign));
            }
            if context != "range" || names.len() > 1 {
                return self.fault(format!("too many declarations in {context}"));
            }
            let next = self.peek_after_space().kind;
            if !matches!(next, Kind::Variable | Kind::RightDelimiter | Kind::RightParen) {
                return self.fault("range can only initialize variables");
            }
        }
    }

    /// Parses operands up to a `|`, which is consumed, or up to the end of the pipeline, which is not.
    fn command(&mut self) -> Parsed<Command> {
        let at = self.peek_after_space().at;
        let mut operands = Vec::new();
        loop {
            self.skip_space();
            operands.extend(self.operand()?);
            let token = self.peek().clone();
            match token.kind {
                Kind::Space => {
                    self.next += 1;
                    continue;
                }
                Kind::RightDelimiter | Kind::RightParen => {}
                Kind::Pipe => self.next += 1,
                _ => return self.unexpected(&token, "operand"),
            }
            break;
        }
        if operands.is_empty() {
            return self.fault("empty command");
        }
        Ok(Command { at, operands })
    }

    /// Parses a term and the fields that follow it. Returns `None` if the next token is not a term.
    fn operand(&mut self) -> Parsed<Option<Operand>> {
        let Some(mut operand) = self.term()? else { return Ok(None) };
        if self.peek().kind != Kind::Field {
            return Ok(Some(operand));
        }
        let at = self.peek().at;
        let mut fields = Vec::new();
        while self.peek().kind == Kind::Field {
            fields.push(field(&self.token()));
        }
        operand = match operand.term {
            Term::Field(mut all) => {
                all.append(&mut fields);
                Operand { at, term: Term::Field(all) }
            }
            Term::Variable(name, mut all) => {
                all.append(&mut fields);
                Operand { at, term: Term::Variable(name, all) }
            }
            Term::Function(_) | Term::Pipe(_) | Term::Chain(..) => {
                Operand { at, term: Term::Chain(Box::new(operand), fields) }
            }
            literal => {
                let shown = literal.to_string();
                return self.fault(format!("unexpected . after term {}", quote(shown.as_bytes())));
            }
        };
        Ok(Some(operand))
    }

    fn term(&mut self) -> Parsed<Option<Operand>> {
        let token = self.peek_after_space().clone();
        let term = match token.kind {
            Kind::Identifier => Term::Function(self.function(&token.lossy(), token.at)?),
            Kind::Dot => Term::Dot,
            Kind::Keyword if token.is("nil") => Term::Nil,
            Kind::Variable => {
                let name = token.lossy().into_owned();
                if !self.variables.contains(&name) {
                    return self.fault(format!("undefined variable {}", quote(name.as_bytes())));
                }
                Term::Variable(name, Vec::new())
            }
            Kind::Field => Term::Field(vec![field(&token)]),
            Kind::Bool => Term::Bool(*token.text == *b"true"),
            Kind::CharConstant => Term::Number(self.valid(Number::character(&token.text))?),
            Kind::Number => Term::Number(self.valid(Number::parse(&token.lossy()))?),
            Kind::String | Kind::RawString => {
                let text = self.valid(unquote(&token.text).ok_or("invalid syntax".to_owned()))?;
                Term::Text { quoted: Text::from(&*token.text), text }
            }
            Kind::LeftParen => {
                self.next += 1;
                self.deeper()?;
                let pipe = self.pipeline("parenthesized pipeline", Kind::RightParen)?;
                self.depth -= 1;
                return Ok(Some(Operand { at: pipe.at, term: Term::Pipe(Box::new(pipe)) }));
            }
            _ => return Ok(None),
        };
        self.next += 1;
        Ok(Some(Operand { at: token.at, term }))
    }

    fn valid<T>(&self, read: Result<T, String>) -> Parsed<T> {
        read.or_else(|reason| self.fault(reason))
    }

    fn function(&mut self, name: &str, at: usize) -> Parsed<&'static Function> {
        if let Some(successor) = functions::successor(name) {
            self.deprecated.entry(name.to_owned()).or_insert((successor, at));
        }
        match functions::find(name) {
            Some(function) => Ok(function),
            None => self.fault(format!("function {} not defined", quote(name.as_bytes()))),
        }
    }
}

/// Returns the name in a `.Name` token.
fn field(token: &Token<'_>) -> String {
    token.lossy().trim_start_matches('.').to_owned()
}
