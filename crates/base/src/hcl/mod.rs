//! Parses HCL 1 (hashicorp/hcl v1), the version that Consul uses, into the equivalent JSON.
//!
//! The syntax is `key = value` and `key "label" { … }`. A block becomes an object, and several blocks with
//! the same key become a list. For other duplicate keys, the last value is used. HCL 2 expressions and
//! variables are not supported: `${…}` is kept as a literal string.

mod lexer;

use serde_json::{Map, Number, Value};

use self::lexer::{Lexer, Token};
use crate::lines::Lines;
use crate::text::LineEnds;

/// Maximum nesting depth, which bounds stack use. Real configurations have five levels.
const DEPTH_MAX: usize = 64;

/// A syntax error and its position.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("line {line}, column {column}: {message}")]
pub struct HclError {
    /// The 1-based line.
    pub line: usize,
    /// The 1-based column, in characters.
    pub column: usize,
    pub message: String,
}

/// Parses HCL into a JSON object.
///
/// # Errors
/// Returns the first syntax error.
pub fn parse(text: &str) -> Result<Map<String, Value>, HclError> {
    parse_with_lines(text).map(|(object, _)| object)
}

/// Parses HCL into a JSON object and the line numbers of its values.
///
/// # Errors
/// Returns the first syntax error.
pub fn parse_with_lines(text: &str) -> Result<(Map<String, Value>, Lines), HclError> {
    parse_with_line_ends(text, LineEnds::Any)
}

pub fn parse_with_line_ends(
    text: &str,
    line_ends: LineEnds,
) -> Result<(Map<String, Value>, Lines), HclError> {
    let mut parser = Parser { lexer: Lexer::new(text, line_ends), ahead: None };
    parser.items(None, 0)
}

struct Parser<'a> {
    lexer: Lexer<'a>,
    ahead: Option<Token>,
}

impl Parser<'_> {
    fn peek(&mut self) -> Result<&Token, HclError> {
        let token = match self.ahead.take() {
            Some(token) => token,
            None => self.lexer.next()?,
        };
        Ok(self.ahead.insert(token))
    }

    fn take(&mut self) -> Result<Token, HclError> {
        match self.ahead.take() {
            Some(token) => Ok(token),
            None => self.lexer.next(),
        }
    }

    fn fault<T>(&self, message: impl Into<String>) -> Result<T, HclError> {
        Err(self.lexer.fault(message))
    }

    /// Parses items up to `end`, or up to the end of the text.
    fn items(&mut self, end: Option<&Token>, depth: usize) -> Result<(Map<String, Value>, Lines), HclError> {
        if depth > DEPTH_MAX {
            return self.fault(format!("blocks are nested more than {DEPTH_MAX} levels deep"));
        }
        let mut object = Map::new();
        let mut lines = Lines::at(self.lexer.line());
        loop {
            let key = match self.take()? {
                Token::End if end.is_none() => return Ok((object, lines)),
                token if Some(&token) == end => return Ok((object, lines)),
                Token::Comma => continue,
                Token::Word(key) | Token::Text(key) => key,
                Token::End => return self.fault("a block is not closed: `}` is missing"),
                other => return self.fault(format!("expected a key, got {other}")),
            };
            let value = self.value_of_key(depth)?;
            insert(&mut object, &mut lines, key, value);
        }
    }

    /// Parses the text after a key: `= value`, or labels and a block.
    fn value_of_key(&mut self, depth: usize) -> Result<(Value, Lines), HclError> {
        let line = self.lexer.line();
        let mut labels = Vec::new();
        let (mut value, mut lines) = loop {
            match self.take()? {
                Token::Assign if labels.is_empty() => return self.value(depth),
                Token::Open => {
                    let (object, lines) = self.items(Some(&Token::Close), depth + 1)?;
                    break (Value::Object(object), lines);
                }
                Token::Word(label) | Token::Text(label) if labels.len() < DEPTH_MAX => labels.push(label),
                other => return self.fault(format!("expected `=` or `{{` after a key, got {other}")),
            }
        };
        for label in labels.into_iter().rev() {
            let below = std::mem::replace(&mut lines, Lines::at(line));
            lines.put(&label, below);
            value = Value::Object(Map::from_iter([(label, value)]));
        }
        Ok((value, lines))
    }

    fn value(&mut self, depth: usize) -> Result<(Value, Lines), HclError> {
        let value = match self.take()? {
            Token::Text(text) => Value::String(text),
            Token::Number(number) => Value::Number(number),
            Token::Word(word) if word == "true" => Value::Bool(true),
            Token::Word(word) if word == "false" => Value::Bool(false),
            Token::Word(_) => return self.fault("this word is not a value: a string needs quotes"),
            Token::Open => {
                let (object, lines) = self.items(Some(&Token::Close), depth + 1)?;
                return Ok((Value::Object(object), lines));
            }
            Token::OpenList => return self.list(depth + 1),
            other => return self.fault(format!("expected a value, got {other}")),
        };
        Ok((value, Lines::at(self.lexer.line())))
    }

    fn list(&mut self, depth: usize) -> Result<(Value, Lines), HclError> {
        if depth > DEPTH_MAX {
            return self.fault(format!("lists are nested more than {DEPTH_MAX} levels deep"));
        }
        let mut list = Vec::new();
        let mut lines = Lines::at(self.lexer.line());
        loop {
            if *self.peek()? == Token::CloseList {
                self.take()?;
                return Ok((Value::Array(list), lines));
            }
            let (value, below) = self.value(depth)?;
            lines.put(list.len().to_string(), below);
            list.push(value);
            match self.take()? {
                Token::Comma => {}
                Token::CloseList => return Ok((Value::Array(list), lines)),
                other => return self.fault(format!("expected `,` or `]` in a list, got {other}")),
            }
        }
    }
}

/// Adds a value to an object. Blocks with the same key become a list; any other duplicate replaces the
/// earlier value.
pub fn insert(object: &mut Map<String, Value>, lines: &mut Lines, key: String, value: (Value, Lines)) {
    let is_blocks = |value: &Value| match value {
        Value::Array(list) => list.iter().all(Value::is_object) && !list.is_empty(),
        other => other.is_object(),
    };
    let value = match object.remove(&key).zip(lines.take(&key)) {
        Some(earlier) if (earlier.1.is_repeated_block || is_blocks(&earlier.0)) && is_blocks(&value.0) => {
            let (mut list, mut places) = blocks(earlier);
            let (later, later_places) = blocks(value);
            for (position, block) in later.into_iter().enumerate() {
                places.put(list.len().to_string(), later_places.of(&position.to_string()).clone());
                list.push(block);
            }
            places.is_repeated_block = true;
            (Value::Array(list), places)
        }
        _ => value,
    };
    lines.put(&key, value.1);
    object.insert(key, value.0);
}

/// Wraps a single block in a list; returns a list unchanged.
fn blocks((value, lines): (Value, Lines)) -> (Vec<Value>, Lines) {
    match value {
        Value::Array(list) => (list, lines),
        single => {
            let mut places = Lines::at(lines.line());
            places.put("0", lines);
            (vec![single], places)
        }
    }
}

/// Parses a number: decimal, hexadecimal (`0x`), octal (with a leading 0), or with a fraction.
fn number(text: &str) -> Option<Number> {
    let (sign, digits) = text.strip_prefix('-').map_or(("", text), |digits| ("-", digits));
    let whole = |digits: &str, radix| i64::from_str_radix(&format!("{sign}{digits}"), radix).ok();
    if let Some(hexadecimal) = digits.strip_prefix("0x").or_else(|| digits.strip_prefix("0X")) {
        return whole(hexadecimal, 16).map(Number::from);
    }
    let octal =
        digits.len() > 1 && digits.starts_with('0') && digits.bytes().all(|byte| byte.is_ascii_digit());
    if octal {
        return whole(digits, 8).map(Number::from);
    }
    whole(digits, 10).map(Number::from).or_else(|| Number::from_f64(text.parse().ok()?))
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::{parse, parse_with_lines};

    #[track_caller]
    fn reads(text: &str, wanted: Value) {
        assert_eq!(parse(text).map(Value::Object), Ok(wanted), "{text}");
    }

    #[track_caller]
    fn refused(text: &str, wanted: &str) {
        let error = parse(text).unwrap_err().to_string();
        assert!(error.contains(wanted), "{text}: {error}");
    }

    #[test]
    fn a_configuration_becomes_the_equivalent_json() {
        reads(
            r#"
            # A server.
            datacenter = "dc1" // the only one
            server = true
            bootstrap_expect = 3
            retry_join = ["10.0.0.1", "10.0.0.2",]
            ports { http = 8500, dns = -1 }
            /* two
               services */
            services {
              name = "web"
              meta = { "a.b" = "c" }
              check { id = "x" http = "http://127.0.0.1:80/" interval = "10s" }
            }
            services { name = "db" }
            "#,
            json!({
                "datacenter": "dc1", "server": true, "bootstrap_expect": 3, "retry_join": ["10.0.0.1", "10.0.0.2"],
                "ports": {"http": 8500, "dns": -1},
                "services": [
                    {"name": "web", "meta": {"a.b": "c"}, "check": {"id": "x", "http": "http://127.0.0.1:80/", "interval": "10s"}},
                    {"name": "db"},
                ],
            }),
        );
    }

    #[test]
    fn strings_may_have_escapes_heredocs_and_interpolations() {
        reads(r#"a = "tab\t\"quoted\" \u00e9 \\""#, json!({"a": "tab\t\"quoted\" \u{e9} \\"}));
        reads("a = <<END\none\n  two\nEND\nb = 1", json!({"a": "one\n  two\n", "b": 1}));
        reads("a = <<-END\n    one\n      two\n    END\n", json!({"a": "one\n  two\n"}));
        reads(r#"a = "${b["c"]} }""#, json!({"a": "${b[\"c\"]} }"}));
    }

    #[test]
    fn labels_become_keys_and_numbers_may_be_octal_or_hexadecimal() {
        reads(
            r#"key "a" { policy = "read" } key "b" {}"#,
            json!({"key": [{"a": {"policy": "read"}}, {"b": {}}]}),
        );
        reads(
            "a = 0x10, b = 010, c = 1.5, d = 1e3, e = 0",
            json!({"a": 16, "b": 8, "c": 1.5, "d": 1000.0, "e": 0}),
        );
        reads("a = 1\na = 2", json!({"a": 2}));
        reads("", json!({}));
    }

    #[test]
    fn every_value_has_the_line_on_which_it_begins() {
        let text = "a = 1\r\nservice {\n  name = \"x\"\n  tags = [\n    \"one\",\n    \"two\"]\n}\nservice {\n  port = 1\n}\n";
        let (_, lines) = parse_with_lines(text).unwrap();
        let services = lines.of("service");
        assert_eq!((lines.of("a").line(), services.line()), (1, 2));
        assert_eq!(services.of("0").of("tags").of("1").line(), 6);
        assert_eq!(services.of("1").of("port").line(), 9);
        // A missing key has the line of its parent.
        assert_eq!(services.of("1").of("name").line(), 8);
    }

    #[test]
    fn syntax_errors_have_line_and_column() {
        refused("a = b", "line 1, column 5: this word is not a value: a string needs quotes");
        refused("a {\n  b = 1\n", "line 3, column 1: a block is not closed");
        refused("a = \"x", "a string is not closed");
        refused("a = [1 2]", "expected `,` or `]`");
        refused("a\nb", "expected `=` or `{` after a key");
        refused("= 1", "expected a key, got `=`");
        refused("a = “x”", "strings need plain double quotes, `\"`, not `“`");
        refused("a = 1x", "column 5: this is not a number");
        refused("a = <<END\nx", "the heredoc <<END is not closed");
        refused("/* a", "a comment is not closed");
        refused(&"a {".repeat(100), "nested");
        refused(&format!("a = {}", "[".repeat(100)), "nested");
    }

    #[test]
    fn syntax_errors_do_not_quote_secrets() {
        for text in ["token = hvs.s3cret", "token = 0s3cret", r#"keys = ["a" "s3cret"]"#, "keys = [1 s3cret]"]
        {
            let message = parse(text).unwrap_err().to_string();
            assert!(!message.contains("s3cret"), "{message}");
        }
    }

    #[test]
    fn lines_may_end_with_lf_crlf_or_cr() {
        for end in ["\n", "\r\n", "\r"] {
            let text = "# one\na = 1 // two\nb = <<EOT\n\nx\nEOT\nc = \"\r\"\n".replace('\n', end);
            let (object, lines) = super::parse_with_lines(&text).unwrap();
            assert_eq!(json!(object), json!({"a": 1, "b": "\nx\n", "c": "\r"}), "{end:?}");
            assert_eq!(lines.of("c").line(), 7, "{end:?}");
            let error = parse(&format!("# one{end}a = ?")).unwrap_err();
            assert_eq!((error.line, error.column), (2, 5), "{end:?}");
        }
        assert_eq!(parse("a = <<EOT\nx\ry\nEOT\n").unwrap()["a"], "x\ry\n");
    }
}
