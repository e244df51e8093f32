//! Number conversions and float formatting that match Go's.

use jiff::ZonedDateTime;
use jiff::civil;
use jiff::tz::TimeZone;

/// Converts a signed integer to the nearest float.
#[allow(clippy::cast_precision_loss, reason = "Go's conversion: the nearest float")]
pub(crate) fn float(number: i64) -> f64 {
    number as f64
}

/// Converts an unsigned integer to the nearest float.
#[allow(clippy::cast_precision_loss, reason = "Go's conversion: the nearest float")]
pub(crate) fn float_of(number: u64) -> f64 {
    number as f64
}

/// Truncates a float to an integer, saturating if it is out of range.
#[allow(clippy::cast_possible_truncation, reason = "truncation is intended")]
pub(crate) fn whole(number: f64) -> i64 {
    number as i64
}

/// Reinterprets an unsigned integer as signed.
pub(crate) fn signed(number: u64) -> i64 {
    number.cast_signed()
}

/// A length as Go's `int`.
pub(crate) fn int(length: usize) -> i64 {
    i64::try_from(length).unwrap_or(i64::MAX)
}

/// Go's zero time: January 1 of year 1.
pub(crate) fn zero_time() -> ZonedDateTime {
    civil::date(1, 1, 1).to_zoned_datetime(TimeZone::UTC).unwrap_or_default()
}

/// A number as `0.DIGITS × 10^exponent`.
struct Decimal {
    digits: Vec<u8>,
    exponent: i32,
}

impl Decimal {
    /// Decomposes a finite, non-negative number. `precision` is the number of digits after the first; `None`
    /// uses as many as needed.
    fn new(number: f64, precision: Option<usize>) -> Self {
        let text = match precision {
            Some(precision) => format!("{number:.precision$e}"),
            None => format!("{number:e}"),
        };
        let (mantissa, exponent) = text.split_once('e').unwrap_or((&text, "0"));
        let digits = mantissa.bytes().filter(u8::is_ascii_digit).collect();
        Self { digits, exponent: exponent.parse::<i32>().unwrap_or_default() + 1 }
    }
}

/// Formats a float like Go's `strconv.FormatFloat`, for `e`, `E`, `f`, `g` and `G`. Without a precision, it
/// uses as many digits as needed.
pub(crate) fn format_float(number: f64, verb: char, precision: Option<usize>) -> String {
    if number.is_nan() {
        return "NaN".to_owned();
    }
    let sign = if number.is_sign_negative() { "-" } else { "" };
    if number.is_infinite() {
        return if sign.is_empty() { "+Inf".to_owned() } else { "-Inf".to_owned() };
    }
    let size = number.abs();
    let text = match verb {
        'f' | 'F' => match precision {
            Some(precision) => format!("{size:.precision$}"),
            None => format!("{size}"),
        },
        'e' | 'E' => scientific(&Decimal::new(size, precision), precision),
        _ => general(size, precision),
    };
    let text = if verb.is_uppercase() { text.to_uppercase() } else { text };
    format!("{sign}{text}")
}

/// Formats in scientific notation, such as `1.5e+06`. The exponent has a sign and at least two digits.
fn scientific(decimal: &Decimal, precision: Option<usize>) -> String {
    let (first, rest) = decimal.digits.split_at(1.min(decimal.digits.len()));
    let mut text = String::from_utf8_lossy(first).into_owned();
    if !rest.is_empty() || precision.is_some_and(|precision| precision > 0) {
        text.push('.');
        text.push_str(&String::from_utf8_lossy(rest));
    }
    let exponent = if decimal.digits.iter().all(|digit| *digit == b'0') { 0 } else { decimal.exponent - 1 };
    let sign = if exponent < 0 { '-' } else { '+' };
    format!("{text}e{sign}{:02}", exponent.abs())
}

/// Formats like `%g`: with an exponent for very small or large numbers, and without trailing zeros.
fn general(size: f64, precision: Option<usize>) -> String {
    /// The exponent at which scientific notation starts if no precision is given.
    const SHORTEST: usize = 6;
    let wanted = precision.map(|precision| precision.max(1));
    let mut decimal = Decimal::new(size, wanted.map(|wanted| wanted - 1));
    while decimal.digits.len() > 1 && decimal.digits.last() == Some(&b'0') {
        decimal.digits.pop();
    }
    let digits = decimal.digits.len();
    let is_fraction = usize::try_from(decimal.exponent).map_or(true, |point| digits >= point);
    let limit = match wanted {
        Some(wanted) if wanted > digits && is_fraction => digits,
        Some(wanted) => wanted,
        None => SHORTEST,
    };
    let exponent = decimal.exponent - 1;
    if exponent < -4 || usize::try_from(exponent).is_ok_and(|exponent| exponent >= limit) {
        scientific(&decimal, None)
    } else {
        plain(&decimal)
    }
}

fn plain(decimal: &Decimal) -> String {
    let digits = String::from_utf8_lossy(&decimal.digits).into_owned();
    match usize::try_from(decimal.exponent) {
        Ok(point) if point >= digits.len() => format!("{digits}{}", "0".repeat(point - digits.len())),
        Ok(0) => format!("0.{digits}"),
        Ok(point) => format!("{}.{}", &digits[..point], &digits[point..]),
        Err(_) => {
            let zeros = usize::try_from(decimal.exponent.unsigned_abs()).unwrap_or_default();
            format!("0.{}{digits}", "0".repeat(zeros))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::format_float;

    #[test]
    fn formats_floats_like_go() {
        for (number, verb, precision, want) in [
            (0.0, 'g', None, "0"),
            (100_000.0, 'g', None, "100000"),
            (1_000_000.0, 'g', None, "1e+06"),
            (123_456_789.0, 'g', None, "1.23456789e+08"),
            (0.0001, 'g', None, "0.0001"),
            (0.00001, 'g', None, "1e-05"),
            (-2.5, 'g', None, "-2.5"),
            (1e100, 'g', None, "1e+100"),
            (1234.5678, 'g', Some(3), "1.23e+03"),
            (1234.5678, 'g', Some(6), "1234.57"),
            (100.0, 'g', Some(3), "100"),
            (100.0, 'g', Some(2), "1e+02"),
            (1234.5, 'e', Some(6), "1.234500e+03"),
            (0.0, 'e', Some(2), "0.00e+00"),
            (2.34567, 'f', Some(2), "2.35"),
            (1e21, 'f', None, "1000000000000000000000"),
            (1.0, 'E', None, "1E+00"),
            (f64::INFINITY, 'g', None, "+Inf"),
        ] {
            assert_eq!(format_float(number, verb, precision), want, "{number} {verb}");
        }
    }
}
