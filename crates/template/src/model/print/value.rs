//! Formats a single value according to a `printf` verb and flags.

use std::sync::Arc;

use super::super::functions::time;
use super::super::syntax::quote::{is_printable, quote_with};
use super::super::value::numbers::format_float;
use super::super::value::{Record, Type, Value, characters};

/// Maximum nesting depth of the output. The limit is needed because a map can contain itself.
const DEPTH_MAX: usize = 100;

/// The flags, width and precision between `%` and the verb.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Flags {
    pub(crate) width: Option<usize>,
    pub(crate) precision: Option<usize>,
    pub(crate) minus: bool,
    pub(crate) plus: bool,
    pub(crate) sharp: bool,
    pub(crate) space: bool,
    pub(crate) zero: bool,
}

pub(crate) struct Printer {
    pub(crate) out: Vec<u8>,
    pub(crate) flags: Flags,
    /// `%#v`: Go syntax.
    pub(crate) as_source: bool,
    /// `%+v`: include field names.
    pub(crate) with_names: bool,
    depth: usize,
}

impl Printer {
    pub(crate) fn new(out: Vec<u8>) -> Self {
        Self { out, flags: Flags::default(), as_source: false, with_names: false, depth: 0 }
    }

    pub(super) fn write(&mut self, text: &str) {
        self.out.extend_from_slice(text.as_bytes());
    }

    /// Writes `text` padded to the width with spaces, or with zeros if the `0` flag applies.
    fn pad(&mut self, text: &[u8]) {
        let length = characters(text).count();
        let missing = self.flags.width.unwrap_or(0).saturating_sub(length);
        let (before, behind) = if self.flags.minus { (0, missing) } else { (missing, 0) };
        let filler = if self.flags.zero && !self.flags.minus { b'0' } else { b' ' };
        self.out.extend(std::iter::repeat_n(filler, before));
        self.out.extend_from_slice(text);
        self.out.extend(std::iter::repeat_n(b' ', behind));
    }

    /// Writes a value as an argument of `printf`.
    pub(crate) fn print(&mut self, value: &Value, verb: char) {
        match (value, verb) {
            (Value::Nothing | Value::Nil, 'T' | 'v') => self.pad(b"<nil>"),
            (Value::Nothing | Value::Nil, _) => self.wrong_verb(value, verb),
            (_, 'T') => self.text(value.type_name().as_bytes(), 's', value),
            _ => self.value(value, verb),
        }
    }

    /// Writes a marker such as `%!d(string=x)` for a verb that does not fit the value.
    fn wrong_verb(&mut self, value: &Value, verb: char) {
        self.write(&format!("%!{verb}("));
        match value.of() {
            Some(of) if !matches!(value, Value::Nil) => {
                self.write(&format!("{of}="));
                self.value(value, 'v');
            }
            _ => self.write("<nil>"),
        }
        self.write(")");
    }

    fn value(&mut self, value: &Value, verb: char) {
        match value {
            Value::Nothing | Value::Nil if self.as_source => self.write("interface {}(nil)"),
            Value::Nothing | Value::Nil => self.write("<nil>"),
            Value::Bool(truth) => match verb {
                't' | 'v' => self.pad(truth.to_string().as_bytes()),
                _ => self.wrong_verb(value, verb),
            },
            Value::Int(number) | Value::Int64(number) => {
                self.integer(number.unsigned_abs(), *number < 0, verb, value);
            }
            Value::Uint8(number) => self.integer(u64::from(*number), false, verb, value),
            Value::Uint64(number) => self.integer(*number, false, verb, value),
            Value::Float(number) => self.float(*number, verb, value),
            Value::Text(text) | Value::Number(text) => self.text(text, verb, value),
            Value::Duration(number) if verb == 'd' => {
                self.integer(number.unsigned_abs(), *number < 0, verb, value);
            }
            Value::Duration(number) => self.text(time::duration(*number).as_bytes(), verb, value),
            Value::Time(time) => self.text(time::shown(time).as_bytes(), verb, value),
            Value::NilPointer(_) | Value::Channel(_) => self.pad(b"<nil>"),
            Value::Scratch(map) => {
                self.nested(value, |printer| printer.value(&Value::Map(map.clone()), verb));
            }
            Value::List(list) => self.nested(value, |printer| printer.list(list.items(), value, verb)),
            Value::Map(map) => {
                let pairs: Vec<_> =
                    map.entries().iter().map(|(key, value)| (key.value(), value.clone())).collect();
                self.nested(value, |printer| printer.map(&pairs, value, verb));
            }
            // A record with a `String` field, such as a semantic version, prints as that field.
            Value::Struct(record) | Value::Pointer(record) if record.get("String").is_some() => {
                self.text(&record.text("String"), verb, value);
            }
            Value::Struct(record) => self.nested(value, |printer| printer.record(record, verb)),
            Value::Pointer(record) => {
                self.write("&");
                self.nested(value, |printer| printer.record(record, verb));
            }
        }
    }

    fn nested(&mut self, value: &Value, write: impl FnOnce(&mut Self)) {
        if self.depth == DEPTH_MAX {
            return self.write(&format!("({}…)", value.type_name()));
        }
        self.depth += 1;
        write(self);
        self.depth -= 1;
    }

    fn list(&mut self, items: &[Value], whole: &Value, verb: char) {
        let (open, between, close) = if self.as_source { ("{", ", ", "}") } else { ("[", " ", "]") };
        if self.as_source {
            self.write(&whole.type_name());
        }
        self.write(open);
        for (position, item) in items.iter().enumerate() {
            self.write(if position > 0 { between } else { "" });
            self.value(item, verb);
        }
        self.write(close);
    }

    fn map(&mut self, pairs: &[(Value, Value)], whole: &Value, verb: char) {
        let (open, between, close) = if self.as_source { ("{", ", ", "}") } else { ("[", " ", "]") };
        self.write(&if self.as_source { whole.type_name() } else { "map".to_owned() });
        self.write(open);
        for (position, (key, value)) in pairs.iter().enumerate() {
            self.write(if position > 0 { between } else { "" });
            self.value(key, verb);
            self.write(":");
            self.value(value, verb);
        }
        self.write(close);
    }

    fn record(&mut self, record: &Arc<Record>, verb: char) {
        if self.as_source {
            self.write(record.schema.name);
        }
        self.write("{");
        for (position, (field, value)) in record.schema.fields.iter().zip(&record.fields).enumerate() {
            if position > 0 {
                self.write(if self.as_source { ", " } else { " " });
            }
            if self.with_names || self.as_source {
                self.write(&format!("{}:", field.name));
            }
            self.value(value, verb);
        }
        self.write("}");
    }

    fn integer(&mut self, size: u64, negative: bool, verb: char, value: &Value) {
        let (digits, prefix) = match verb {
            'v' if self.as_source && matches!(value.of(), Some(Type::Uint8 | Type::Uint64)) => {
                (format!("{size:x}"), "0x")
            }
            'd' | 'v' => (size.to_string(), ""),
            'b' => (format!("{size:b}"), if self.flags.sharp { "0b" } else { "" }),
            'o' => (format!("{size:o}"), if self.flags.sharp { "0" } else { "" }),
            'O' => (format!("{size:o}"), "0o"),
            'x' => (format!("{size:x}"), if self.flags.sharp { "0x" } else { "" }),
            'X' => (format!("{size:X}"), if self.flags.sharp { "0X" } else { "" }),
            'c' | 'q' | 'U' => {
                let character = u32::try_from(size).ok().filter(|_| !negative).and_then(char::from_u32);
                return self.character(character.unwrap_or(char::REPLACEMENT_CHARACTER), verb);
            }
            _ => return self.wrong_verb(value, verb),
        };
        let sign = match (negative, self.flags.plus, self.flags.space) {
            (true, ..) => "-",
            (false, true, _) => "+",
            (false, false, true) => " ",
            (false, false, false) => "",
        };
        // A precision or zero padding adds zeros after the sign.
        let width = self.flags.width.unwrap_or(0).saturating_sub(sign.len());
        let wanted = match self.flags.precision {
            Some(0) if size == 0 => return self.pad(b""),
            Some(precision) => precision,
            None if self.flags.zero && !self.flags.minus => width,
            None => 0,
        };
        let zeros = "0".repeat(wanted.saturating_sub(digits.len()));
        let zero = std::mem::take(&mut self.flags.zero);
        self.pad(format!("{sign}{prefix}{zeros}{digits}").as_bytes());
        self.flags.zero = zero;
    }

    fn character(&mut self, character: char, verb: char) {
        let text = character.to_string();
        match verb {
            'c' => self.pad(text.as_bytes()),
            'q' => self.pad(quote_with(text.as_bytes(), '\'', self.flags.plus).as_bytes()),
            _ => {
                let mut code = format!("U+{:04X}", u32::from(character));
                if self.flags.sharp && is_printable(character) {
                    code = format!("{code} '{character}'");
                }
                self.pad(code.as_bytes());
            }
        }
    }

    fn float(&mut self, number: f64, verb: char, value: &Value) {
        let precision = match verb {
            'v' | 'g' | 'G' => self.flags.precision,
            'e' | 'E' | 'f' | 'F' => self.flags.precision.or(Some(6)),
            _ => return self.wrong_verb(value, verb),
        };
        let mut text = format_float(number, if verb == 'v' { 'g' } else { verb }, precision);
        let sign = match text.strip_prefix(['-', '+']) {
            Some(rest) => {
                let negative = text.starts_with('-');
                let rest = rest.to_owned();
                text = rest;
                if negative { "-" } else { "+" }
            }
            None if self.flags.plus => "+",
            None if self.flags.space => " ",
            None => "",
        };
        if self.flags.zero && !self.flags.minus && number.is_finite() {
            let missing = self.flags.width.unwrap_or(0).saturating_sub(sign.len() + text.len());
            text.insert_str(0, &"0".repeat(missing));
        }
        let zero = std::mem::take(&mut self.flags.zero);
        self.pad(format!("{sign}{text}").as_bytes());
        self.flags.zero = zero;
    }

    fn text(&mut self, text: &[u8], verb: char, value: &Value) {
        let cut = |text: &'_ [u8], count: Option<usize>| match count {
            Some(count) => characters(text).take(count).map(|(_, bytes)| bytes.len()).sum(),
            None => text.len(),
        };
        match verb {
            'v' if self.as_source => self.pad(quote_with(text, '"', false).as_bytes()),
            's' | 'v' => {
                let length: usize = cut(text, self.flags.precision);
                self.pad(&text[..length]);
            }
            'q' => {
                let length: usize = cut(text, self.flags.precision);
                let text = &text[..length];
                if self.flags.sharp
                    && !text.contains(&b'`')
                    && characters(text).all(|(one, _)| one == '\t' || is_printable(one))
                {
                    return self.pad(&[b"`", text, b"`"].concat());
                }
                self.pad(quote_with(text, '"', self.flags.plus).as_bytes());
            }
            'x' | 'X' => {
                let length = self.flags.precision.unwrap_or(text.len()).min(text.len());
                self.hexadecimal(&text[..length], verb);
            }
            _ => self.wrong_verb(value, verb),
        }
    }

    fn hexadecimal(&mut self, text: &[u8], verb: char) {
        let prefix = match (self.flags.sharp, verb) {
            (false, _) => "",
            (true, 'x') => "0x",
            (true, _) => "0X",
        };
        let digits = text.iter().enumerate().map(|(position, byte)| {
            let digits = if verb == 'x' { format!("{byte:02x}") } else { format!("{byte:02X}") };
            if self.flags.space && position > 0 { format!(" {prefix}{digits}") } else { digits }
        });
        let digits: String = digits.collect();
        let prefix = if text.is_empty() { "" } else { prefix };
        self.pad(format!("{prefix}{digits}").as_bytes());
    }
}
