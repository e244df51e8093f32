//! Implements Go's `fmt.Sprintf`, including its error markers: `%!d(string=x)`, `%!s(MISSING)`,
//! `%!(EXTRA int=1)`.

use super::super::value::{Value, decode};
use super::value::{Flags, Printer};

/// Maximum width and precision, as in Go.
const WIDTH_MAX: usize = 1_000_000;

struct Format<'a> {
    rest: &'a [u8],
    values: &'a [Value],
    /// The index of the next argument.
    next: usize,
    /// Whether an explicit argument index was used. If so, unused arguments are not reported.
    reordered: bool,
    /// Whether the last explicit argument index was invalid.
    wrong_index: bool,
    printer: Printer,
}

/// Formats `values` according to `format`.
pub(crate) fn sprintf(format: &[u8], values: &[Value]) -> Vec<u8> {
    let mut format = Format {
        rest: format,
        values,
        next: 0,
        reordered: false,
        wrong_index: false,
        printer: Printer::new(Vec::new()),
    };
    while let Some(percent) = format.rest.iter().position(|byte| *byte == b'%') {
        let (text, behind) = format.rest.split_at(percent);
        format.printer.out.extend_from_slice(text);
        format.rest = &behind[1..];
        format.place();
    }
    format.printer.out.extend_from_slice(format.rest);
    format.extra();
    format.printer.out
}

impl Format<'_> {
    fn take(&mut self, byte: u8) -> bool {
        let is_next = self.rest.first() == Some(&byte);
        if is_next {
            self.rest = &self.rest[1..];
        }
        is_next
    }

    fn number(&mut self) -> Option<usize> {
        let length = self.rest.iter().take_while(|byte| byte.is_ascii_digit()).count();
        let (digits, rest) = self.rest.split_at(length);
        self.rest = rest;
        std::str::from_utf8(digits).ok()?.parse().ok().filter(|number| *number <= WIDTH_MAX)
    }

    /// Parses an explicit argument index such as `[2]`.
    fn index(&mut self) -> bool {
        if self.rest.first() != Some(&b'[') {
            return false;
        }
        self.reordered = true;
        let close = self.rest.iter().position(|byte| *byte == b']');
        let Some(close) = close else {
            self.rest = &self.rest[1..];
            self.wrong_index = true;
            return false;
        };
        let digits = std::str::from_utf8(&self.rest[1..close]).unwrap_or_default();
        let number = digits.parse::<usize>().ok().filter(|number| (1..=self.values.len()).contains(number));
        self.rest = &self.rest[close + 1..];
        match number {
            Some(number) => self.next = number - 1,
            None => self.wrong_index = true,
        }
        number.is_some()
    }

    /// Reads a `*` width or precision from the next argument.
    fn star(&mut self, complaint: &str) -> Option<i64> {
        let number = self.values.get(self.next).and_then(Value::as_int);
        self.next += usize::from(self.next < self.values.len());
        let is_fine =
            |number: &i64| usize::try_from(number.unsigned_abs()).is_ok_and(|size| size <= WIDTH_MAX);
        let number = number.filter(is_fine);
        if number.is_none() {
            self.printer.write(complaint);
        }
        number
    }

    fn flags(&mut self) -> Flags {
        let mut flags = Flags::default();
        loop {
            match self.rest.first() {
                Some(b'#') => flags.sharp = true,
                Some(b'0') => flags.zero = true,
                Some(b'+') => flags.plus = true,
                Some(b'-') => flags.minus = true,
                Some(b' ') => flags.space = true,
                _ => return flags,
            }
            self.rest = &self.rest[1..];
        }
    }

    /// Parses and formats one directive, starting after its `%`.
    fn place(&mut self) {
        self.wrong_index = false;
        let mut flags = self.flags();
        let mut after_index = self.index();
        if self.take(b'*') {
            if let Some(width) = self.star("%!(BADWIDTH)") {
                flags.minus |= width < 0;
                flags.width = usize::try_from(width.unsigned_abs()).ok();
            }
            after_index = false;
        } else {
            flags.width = self.number();
            self.wrong_index |= after_index && flags.width.is_some();
        }
        if self.take(b'.') {
            self.wrong_index |= after_index;
            after_index = self.index();
            if self.take(b'*') {
                match self.star("%!(BADPREC)") {
                    Some(precision) => flags.precision = usize::try_from(precision).ok(),
                    None => flags.precision = None,
                }
                after_index = false;
            } else {
                flags.precision = Some(self.number().unwrap_or(0));
            }
        }
        if !after_index {
            self.index();
        }
        let Some((verb, length)) = decode(self.rest) else {
            return self.printer.write("%!(NOVERB)");
        };
        self.rest = &self.rest[length..];
        self.verb(flags, verb);
    }

    fn verb(&mut self, flags: Flags, verb: char) {
        if verb == '%' {
            return self.printer.write("%");
        }
        if self.wrong_index {
            return self.printer.write(&format!("%!{verb}(BADINDEX)"));
        }
        let Some(value) = self.values.get(self.next) else {
            return self.printer.write(&format!("%!{verb}(MISSING)"));
        };
        self.next += 1;
        self.printer.flags = flags;
        if verb == 'v' {
            // With `%v`, the flags `#` and `+` have a different meaning.
            self.printer.as_source = std::mem::take(&mut self.printer.flags.sharp);
            self.printer.with_names = std::mem::take(&mut self.printer.flags.plus);
        }
        self.printer.print(value, verb);
        self.printer.flags = Flags::default();
        self.printer.as_source = false;
        self.printer.with_names = false;
    }

    /// Reports the arguments that no directive consumed.
    fn extra(&mut self) {
        if self.reordered || self.next >= self.values.len() {
            return;
        }
        self.printer.write("%!(EXTRA ");
        for (position, value) in self.values[self.next..].iter().enumerate() {
            self.printer.write(if position > 0 { ", " } else { "" });
            if !matches!(value, Value::Nothing | Value::Nil) {
                self.printer.write(&format!("{}=", value.type_name()));
            }
            self.printer.print(value, 'v');
        }
        self.printer.write(")");
    }
}
