//! Number literals in templates. Like Go's untyped constants, they get their type from where they are used.

use super::super::value::numbers::{float, float_of, whole};
use super::quote::unquote_character;

/// A number literal, with its value in each type that can represent it.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct Number {
    /// The literal as written.
    pub(crate) text: String,
    pub(crate) int: Option<i64>,
    pub(crate) uint: Option<u64>,
    pub(crate) float: Option<f64>,
}

impl Number {
    /// Whether the spelling makes the literal a float when no particular type is expected.
    pub(crate) fn is_float(&self) -> bool {
        let text = self.text.as_str();
        let is_hex = text.starts_with("0x") || text.starts_with("0X");
        let is_whole = text.starts_with('\'') || (is_hex && !text.contains(['p', 'P']));
        self.float.is_some() && !is_whole && text.contains(['.', 'e', 'E', 'p', 'P'])
    }

    /// Parses a character constant such as `'a'`.
    pub(crate) fn character(text: &[u8]) -> Result<Self, String> {
        let shown = String::from_utf8_lossy(text).into_owned();
        let character =
            unquote_character(text).ok_or_else(|| format!("malformed character constant: {shown}"))?;
        let code = u32::from(character);
        Ok(Self { text: shown, int: Some(code.into()), uint: Some(code.into()), float: Some(code.into()) })
    }

    /// Parses a number in Go's literal syntax.
    pub(crate) fn parse(text: &str) -> Result<Self, String> {
        if text.ends_with('i') {
            return Err(format!("complex numbers are not supported: {text:?}"));
        }
        let (negative, size) = match text.strip_prefix('-') {
            Some(size) => (true, size),
            None => (false, text.strip_prefix('+').unwrap_or(text)),
        };
        let magnitude = integer(size);
        let int = magnitude.and_then(|size| {
            if negative { 0_i64.checked_sub_unsigned(size) } else { i64::try_from(size).ok() }
        });
        let uint = magnitude.filter(|size| (!negative && !text.starts_with('+')) || *size == 0);
        if int.is_some() || uint.is_some() {
            let float = int.map(float).or(uint.map(float_of));
            return Ok(Self { text: text.to_owned(), int, uint, float });
        }
        let size = fraction(size).ok_or_else(|| format!("illegal number syntax: {text:?}"))?;
        if !text.contains(['.', 'e', 'E', 'p', 'P']) {
            return Err(format!("integer overflow: {text:?}"));
        }
        let number = if negative { -size } else { size };
        let int = Some(whole(number)).filter(|int| exactly(float(*int), number));
        let uint = int.and_then(|int| u64::try_from(int).ok());
        Ok(Self { text: text.to_owned(), int, uint, float: Some(number) })
    }
}

#[allow(clippy::float_cmp, reason = "the test for a whole number must be exact")]
fn exactly(one: f64, two: f64) -> bool {
    one == two
}

/// Removes underscores, which are only allowed between digits or after a base prefix.
fn without_underscores(digits: &str, has_prefix: bool) -> Option<String> {
    let is_wrong = (digits.starts_with('_') && !has_prefix) || digits.ends_with('_') || digits.contains("__");
    (!is_wrong).then(|| digits.replace('_', ""))
}

fn integer(text: &str) -> Option<u64> {
    let based = |prefixes: [&str; 2], radix: u32| {
        let digits = prefixes.iter().find_map(|prefix| text.strip_prefix(prefix))?;
        Some((without_underscores(digits, true)?, radix))
    };
    let (digits, radix) = based(["0x", "0X"], 16)
        .or_else(|| based(["0o", "0O"], 8))
        .or_else(|| based(["0b", "0B"], 2))
        .or_else(|| match text.strip_prefix('0') {
            Some(octal) if !octal.is_empty() => Some((without_underscores(octal, true)?, 8)),
            _ => Some((without_underscores(text, false)?, 10)),
        })?;
    let is_plain = digits.chars().all(|digit| digit.is_digit(radix));
    is_plain.then(|| u64::from_str_radix(&digits, radix).ok()).flatten()
}

fn fraction(text: &str) -> Option<f64> {
    let number = if let Some(hex) = text.strip_prefix("0x").or_else(|| text.strip_prefix("0X")) {
        hexadecimal(&without_underscores(hex, true)?)?
    } else {
        let text = without_underscores(text, false)?;
        let is_plain = text.bytes().all(|byte| byte.is_ascii_digit() || b".eE+-".contains(&byte));
        is_plain.then(|| text.parse().ok()).flatten()?
    };
    number.is_finite().then_some(number)
}

/// Parses a hexadecimal float such as `1.8p3`: hex digits times a power of two.
fn hexadecimal(text: &str) -> Option<f64> {
    let (digits, exponent) = text.split_once(['p', 'P'])?;
    let (whole, fraction) = digits.split_once('.').unwrap_or((digits, ""));
    let mut number = 0.0;
    for digit in whole.chars().chain(fraction.chars()) {
        number = number * 16.0 + f64::from(digit.to_digit(16)?);
    }
    let shift = i32::try_from(fraction.len()).ok()?.checked_mul(4)?;
    (!digits.is_empty())
        .then(|| number * 2_f64.powi(exponent.parse::<i32>().unwrap_or_default().saturating_sub(shift)))
}

#[cfg(test)]
mod tests {
    use super::Number;

    #[test]
    fn parses_numbers_like_go_constants() {
        for (text, int, uint, float) in [
            ("42", Some(42), Some(42), 42.0),
            ("-7", Some(-7), None, -7.0),
            ("0x1F", Some(31), Some(31), 31.0),
            ("0o17", Some(15), Some(15), 15.0),
            ("017", Some(15), Some(15), 15.0),
            ("0b101", Some(5), Some(5), 5.0),
            ("1_000", Some(1000), Some(1000), 1000.0),
            ("1.50", None, None, 1.5),
            ("1e3", Some(1000), Some(1000), 1000.0),
            ("0x1.8p1", Some(3), Some(3), 3.0),
            ("18446744073709551615", None, Some(u64::MAX), 18_446_744_073_709_551_615.0),
        ] {
            let number = Number::parse(text).unwrap();
            assert_eq!((number.int, number.uint, number.float), (int, uint, Some(float)), "{text}");
        }
        assert!(Number::parse("1e3").unwrap().is_float());
        assert!(!Number::parse("0x1e3").unwrap().is_float());
        for wrong in ["089", "1__0", "1_", "99999999999999999999", "2i", ".", "1e999", "0x", "1.2.3"] {
            assert!(Number::parse(wrong).is_err(), "{wrong}");
        }
        assert_eq!(Number::character(b"'a'").unwrap().int, Some(97));
    }
}
