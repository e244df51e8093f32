//! Interpolates `${…}` in the strings of a template. Implements Consul's template language (HIL) without
//! floats, lists and maps, which templates do not use.
//!
//! Parsing and evaluation happen in one pass. An evaluation error, such as a division by zero, becomes a
//! value that fails only when it is used, so an error in the unused branch of a conditional is harmless.

/// Maximum nesting depth of expressions. Each level uses stack space.
const DEPTH_MAX: usize = 32;
/// Longest result in bytes.
const TEXT_BYTES_MAX: usize = 16 * 1024;
/// Binary operators, from lowest to highest precedence. If one operator is a prefix of another, the longer
/// one comes first.
const OPERATORS: [&[&str]; 6] =
    [&["||"], &["&&"], &["==", "!="], &["<=", ">=", "<", ">"], &["+", "-"], &["*", "/", "%"]];

/// The variables that `${…}` can refer to. Prepared queries and binding rules have different ones.
pub(crate) trait Scope {
    /// The characters that a variable's name may contain besides letters and digits.
    const NAME_PUNCTUATION: &'static str = "_.";

    fn variable(&self, name: &str) -> Option<String>;

    /// The result of `match(number)`; `None` if this scope has no such function.
    fn group(&self, _number: i64) -> Option<&str> {
        None
    }
}

/// A syntax error in a template string.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("parse error at {line}:{column}: {reason}")]
pub struct SyntaxError {
    line: usize,
    column: usize,
    reason: String,
}

/// The value of an expression.
#[derive(Debug, Clone, PartialEq, Eq)]
enum Value {
    Text(String),
    Number(i64),
    Truth(bool),
    /// Evaluation failed for this reason.
    Failed(String),
}

impl Value {
    /// The value as a number. Strings are parsed.
    fn number(&self) -> Option<i64> {
        match self {
            Self::Number(number) => Some(*number),
            Self::Text(text) => text.parse().ok(),
            _ => None,
        }
    }

    fn into_text(self) -> Result<String, String> {
        match self {
            Self::Text(text) => Ok(text),
            Self::Number(number) => Ok(number.to_string()),
            Self::Truth(truth) => Ok(truth.to_string()),
            Self::Failed(reason) => Err(reason),
        }
    }
}

/// Interpolates a string. The outer error is a syntax error, the inner one an evaluation error.
pub(crate) fn fill(text: &str, facts: &impl Scope) -> Result<Result<String, String>, SyntaxError> {
    let mut parser = Parser { text, position: 0, depth: 0, facts };
    Ok(parser.text(false)?.into_text())
}

struct Parser<'a, S> {
    text: &'a str,
    position: usize,
    depth: usize,
    facts: &'a S,
}

impl<'a, S: Scope> Parser<'a, S> {
    fn rest(&self) -> &'a str {
        &self.text[self.position..]
    }

    /// Consumes `wanted` if it comes next.
    fn take(&mut self, wanted: &str) -> bool {
        let found = self.rest().starts_with(wanted);
        if found {
            self.position += wanted.len();
        }
        found
    }

    /// Like [`Parser::take`], but skips whitespace first.
    fn take_word(&mut self, wanted: &str) -> bool {
        self.position = self.text.len() - self.rest().trim_start().len();
        self.take(wanted)
    }

    fn error(&self, reason: String) -> SyntaxError {
        let before = &self.text[..self.position];
        let line_start = before.rfind('\n').map_or(0, |end| end + 1);
        SyntaxError {
            line: before.matches('\n').count() + 1,
            column: before[line_start..].chars().count() + 1,
            reason,
        }
    }

    fn expected(&self, what: &str) -> SyntaxError {
        self.error(match self.rest().chars().next() {
            None => format!("expected {what} but found end of string"),
            Some(found) => format!("expected {what} but found {found:?}"),
        })
    }

    /// Reads up to the end, or up to the closing quotation mark.
    fn text(&mut self, quoted: bool) -> Result<Value, SyntaxError> {
        let (mut text, mut failed) = (String::new(), None);
        loop {
            if self.take("$${") {
                text.push_str("${");
            } else if self.take("${") {
                let value = self.expression()?;
                if !self.take_word("}") {
                    return Err(self.expected("\"}\""));
                }
                match value.into_text() {
                    Ok(value) if text.len() + value.len() <= TEXT_BYTES_MAX => text.push_str(&value),
                    Ok(_) => {
                        failed = failed
                            .or_else(|| Some(format!("the result is longer than {TEXT_BYTES_MAX} bytes")));
                    }
                    Err(reason) => failed = failed.or(Some(reason)),
                }
            } else if quoted && self.take("\"") {
                break;
            } else {
                let is_escape = quoted && self.take("\\");
                let Some(next) = self.rest().chars().next() else {
                    if quoted {
                        return Err(self.expected("closing quotation mark"));
                    }
                    break;
                };
                text.push(match next {
                    'n' if is_escape => '\n',
                    't' if is_escape => '\t',
                    '"' | '\\' if is_escape => next,
                    _ if is_escape => return Err(self.expected("n, t, a quotation mark or a backslash")),
                    _ => next,
                });
                self.position += next.len_utf8();
            }
        }
        Ok(failed.map_or(Value::Text(text), Value::Failed))
    }

    fn expression(&mut self) -> Result<Value, SyntaxError> {
        self.nested(Self::choice)
    }

    fn nested(&mut self, read: fn(&mut Self) -> Result<Value, SyntaxError>) -> Result<Value, SyntaxError> {
        if self.depth == DEPTH_MAX {
            return Err(self.error(format!("expressions nest more than {DEPTH_MAX} levels deep")));
        }
        self.depth += 1;
        let value = read(self);
        self.depth -= 1;
        value
    }

    /// `condition ? a : b`, or an expression without a condition.
    fn choice(&mut self) -> Result<Value, SyntaxError> {
        let condition = self.operation(0)?;
        if !self.take_word("?") {
            return Ok(condition);
        }
        let yes = self.expression()?;
        if !self.take_word(":") {
            return Err(self.expected("\":\""));
        }
        let no = self.expression()?;
        Ok(match condition {
            Value::Truth(true) => yes,
            Value::Truth(false) => no,
            Value::Failed(reason) => Value::Failed(reason),
            _ => Value::Failed("the condition before \"?\" is neither true nor false".to_owned()),
        })
    }

    fn operation(&mut self, level: usize) -> Result<Value, SyntaxError> {
        let Some(operators) = OPERATORS.get(level) else { return self.operand() };
        let mut left = self.operation(level + 1)?;
        while let Some(operator) = operators.iter().find(|operator| self.take_word(operator)) {
            let right = self.operation(level + 1)?;
            left = combine(operator, left, right);
        }
        Ok(left)
    }

    fn operand(&mut self) -> Result<Value, SyntaxError> {
        if self.take_word("(") {
            let value = self.expression()?;
            return if self.take_word(")") { Ok(value) } else { Err(self.expected("\")\"")) };
        }
        if self.take("\"") {
            return self.nested(|parser| parser.text(true));
        }
        if self.take("!") {
            return Ok(match self.nested(Self::operand)? {
                Value::Truth(truth) => Value::Truth(!truth),
                Value::Failed(reason) => Value::Failed(reason),
                _ => Value::Failed("the operand of \"!\" is neither true nor false".to_owned()),
            });
        }
        if self.take("-") {
            let value = self.nested(Self::operand)?;
            return Ok(combine("-", Value::Number(0), value));
        }
        let rest = self.rest();
        let is_part = |letter: char| letter.is_ascii_alphanumeric() || S::NAME_PUNCTUATION.contains(letter);
        let (word, _) = rest.split_at(rest.find(|letter: char| !is_part(letter)).unwrap_or(rest.len()));
        if word.is_empty() {
            return Err(self.expected("expression"));
        }
        if word.starts_with(|first: char| first.is_ascii_digit()) {
            let number = word.parse().map_err(|_| self.error(format!("{word} is not a whole number")))?;
            self.position += word.len();
            return Ok(Value::Number(number));
        }
        let start = self.position;
        self.position += word.len();
        if !self.take_word("(") {
            return Ok(self.variable(word));
        }
        if word != "match" {
            self.position = start;
            return Err(self.error(format!("unknown function called: {word}")));
        }
        let group = self.expression()?;
        if !self.take_word(")") {
            return Err(self.expected("\")\""));
        }
        Ok(match (group.number(), group) {
            (Some(group), _) => match self.facts.group(group) {
                Some(text) => Value::Text(text.to_owned()),
                None => Value::Failed("unknown function called: match".to_owned()),
            },
            (None, Value::Failed(reason)) => Value::Failed(reason),
            (None, _) => Value::Failed("the argument of match must be a number".to_owned()),
        })
    }

    fn variable(&self, name: &str) -> Value {
        match (name, self.facts.variable(name)) {
            ("true", _) => Value::Truth(true),
            ("false", _) => Value::Truth(false),
            (_, Some(text)) => Value::Text(text),
            (_, None) => Value::Failed(format!("unknown variable accessed: {name}")),
        }
    }
}

/// Applies a binary operator. As in HIL, a string is converted to a number where one is needed.
fn combine(operator: &str, left: Value, right: Value) -> Value {
    match (operator, &left, &right) {
        ("&&", Value::Truth(false), _) => return Value::Truth(false),
        ("||", Value::Truth(true), _) => return Value::Truth(true),
        (_, Value::Failed(_), _) => return left,
        (_, _, Value::Failed(_)) => return right,
        ("&&" | "||", Value::Truth(_), Value::Truth(right)) => return Value::Truth(*right),
        ("&&" | "||", ..) => {
            return Value::Failed(format!("one side of \"{operator}\" is neither true nor false"));
        }
        ("==", Value::Text(left), Value::Text(right)) => return Value::Truth(left == right),
        ("!=", Value::Text(left), Value::Text(right)) => return Value::Truth(left != right),
        ("==", Value::Truth(left), Value::Truth(right)) => return Value::Truth(left == right),
        ("!=", Value::Truth(left), Value::Truth(right)) => return Value::Truth(left != right),
        _ => {}
    }
    let (Some(left), Some(right)) = (left.number(), right.number()) else {
        return Value::Failed(format!("one side of \"{operator}\" is not a number"));
    };
    let result = match operator {
        "==" => return Value::Truth(left == right),
        "!=" => return Value::Truth(left != right),
        "<=" => return Value::Truth(left <= right),
        ">=" => return Value::Truth(left >= right),
        "<" => return Value::Truth(left < right),
        ">" => return Value::Truth(left > right),
        "+" => left.checked_add(right),
        "-" => left.checked_sub(right),
        "*" => left.checked_mul(right),
        "/" => left.checked_div(right),
        _ => left.checked_rem(right),
    };
    result.map_or_else(
        || Value::Failed(format!("{left} {operator} {right} does not yield a 64-bit integer")),
        Value::Number,
    )
}

#[cfg(test)]
mod tests {
    use super::fill;
    use crate::state::tables::prepared_queries::template::Variables;

    #[test]
    fn interpolates_strings_like_hil() {
        let facts = Variables {
            full: "geo-db-a-7",
            prefix: "geo-db",
            suffix: "-a-7",
            groups: vec!["geo-db-a-7".to_owned(), "a".to_owned(), "7".to_owned()],
        };
        for (text, want) in [
            ("web", "web"),
            ("", ""),
            ("$5 \"x\" \\n", "$5 \"x\" \\n"),
            ("${name.full}|${ name.prefix }|${name.suffix}|${agent.segment}", "geo-db-a-7|geo-db|-a-7|"),
            ("${match(1)}-${match(\"2\")}${match(3)}${match(-1)}", "a-7"),
            ("$${name.full}", "${name.full}"),
            ("${\"a${match(1)}\\\"\"}", "aa\""),
            ("${match(2) + 1 - 2 * 3}", "2"),
            ("${(match(2) + 1) / 3 % 2}", "0"),
            ("${match(1) == \"a\" ? \"yes\" : \"no\"}", "yes"),
            ("${match(9) != \"\" && 1 / 0 > 1 ? 1 : match(2) >= 7}", "true"),
            ("${!true || -1 < 0}", "true"),
        ] {
            assert_eq!(fill(text, &facts), Ok(Ok(want.to_owned())), "{text}");
        }
    }

    #[test]
    fn invalid_expressions_fail_with_position_or_reason() {
        let facts = Variables::default();
        for (text, want) in [
            ("${", "parse error at 1:3: expected expression but found end of string"),
            ("a\n${name.full", "parse error at 2:12: expected \"}\" but found end of string"),
            ("${lower(name.full)}", "parse error at 1:3: unknown function called: lower"),
            ("${\"a}", "parse error at 1:6: expected closing quotation mark but found end of string"),
            ("${1.5}", "parse error at 1:3: 1.5 is not a whole number"),
            ("${1 ? 2}", "parse error at 1:8: expected \":\" but found '}'"),
        ] {
            assert_eq!(fill(text, &facts).unwrap_err().to_string(), want, "{text}");
        }
        for (text, want) in [
            ("${nope}", "unknown variable accessed: nope"),
            ("${1 / 0}", "1 / 0 does not yield a 64-bit integer"),
            ("${match(name.full)}", "the argument of match must be a number"),
        ] {
            assert_eq!(fill(text, &facts), Ok(Err(want.to_owned())), "{text}");
        }
        for deep in ["${(", "${!", "${\"${", "${1?1:"] {
            let (_, repeated) = deep.split_at(2);
            let text = format!("${{{}", repeated.repeat(100_000));
            assert!(fill(&text, &facts).is_err(), "{deep}");
        }
    }
}
