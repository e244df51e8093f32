//! Decimal arithmetic, so that `addf 0.1 0.2` is exactly 0.3.

/// `digits / 10^scale`.
#[derive(Debug, Clone, Copy)]
pub(super) struct Decimal {
    digits: i128,
    scale: u32,
}

/// Number of decimal places in the result of a division.
const DIVISION_SCALE: u32 = 16;

impl Decimal {
    /// Converts a float using its printed decimal form. Returns `None` if it is out of range.
    fn new(number: f64) -> Option<Self> {
        let text = number.is_finite().then(|| number.to_string())?;
        let (whole, fraction) = text.split_once('.').unwrap_or((&text, ""));
        let digits = format!("{whole}{fraction}").parse().ok()?;
        Some(Self { digits, scale: u32::try_from(fraction.len()).ok()? })
    }

    fn with_scale(self, scale: u32) -> Option<i128> {
        self.digits.checked_mul(10_i128.checked_pow(scale.checked_sub(self.scale)?)?)
    }

    fn number(self) -> Option<f64> {
        format!("{}e-{}", self.digits, self.scale).parse().ok()
    }
}

/// An operation on decimals, with a floating-point fallback for numbers that do not fit in a decimal.
pub(super) struct Operation {
    decimal: fn(Decimal, Decimal) -> Option<Decimal>,
    float: fn(f64, f64) -> f64,
}

impl Operation {
    pub(super) fn run(&self, one: f64, two: f64) -> f64 {
        let decimal = || (self.decimal)(Decimal::new(one)?, Decimal::new(two)?)?.number();
        decimal().unwrap_or_else(|| (self.float)(one, two))
    }
}

fn with_equal_scales(one: Decimal, two: Decimal, run: fn(i128, i128) -> Option<i128>) -> Option<Decimal> {
    let scale = one.scale.max(two.scale);
    Some(Decimal { digits: run(one.with_scale(scale)?, two.with_scale(scale)?)?, scale })
}

pub(super) const ADD: Operation = Operation {
    decimal: |one, two| with_equal_scales(one, two, i128::checked_add),
    float: |one, two| one + two,
};

pub(super) const SUBTRACT: Operation = Operation {
    decimal: |one, two| with_equal_scales(one, two, i128::checked_sub),
    float: |one, two| one - two,
};

pub(super) const MULTIPLY: Operation = Operation {
    decimal: |one, two| {
        Some(Decimal { digits: one.digits.checked_mul(two.digits)?, scale: one.scale + two.scale })
    },
    float: |one, two| one * two,
};

pub(super) const DIVIDE: Operation = Operation {
    decimal: |one, two| {
        // Compute one extra digit for rounding.
        let dividend = one.with_scale((two.scale + DIVISION_SCALE + 1).max(one.scale))?;
        let scale = (two.scale + DIVISION_SCALE + 1).max(one.scale) - two.scale;
        let quotient = dividend.checked_div(two.digits)?;
        let rounding = 10_i128.checked_pow(scale - DIVISION_SCALE)?;
        let half = rounding / 2 * quotient.signum();
        Some(Decimal { digits: quotient.checked_add(half)? / rounding, scale: DIVISION_SCALE })
    },
    float: |one, two| one / two,
};

#[cfg(test)]
mod tests {
    use super::{ADD, DIVIDE, MULTIPLY, SUBTRACT};

    #[test]
    fn decimal_fractions_are_exact() {
        for (result, want) in [
            (ADD.run(0.1, 0.2), "0.3"),
            (SUBTRACT.run(7.5, 2.2), "5.3"),
            (MULTIPLY.run(1.1, 1.1), "1.21"),
            (DIVIDE.run(10.0, 4.0), "2.5"),
            (DIVIDE.run(2.0, 3.0), "0.6666666666666667"),
            (DIVIDE.run(1.0, 0.0), "inf"),
            (ADD.run(1e300, 1.0), &1e300.to_string()),
        ] {
            assert_eq!(result.to_string(), want);
        }
    }
}
