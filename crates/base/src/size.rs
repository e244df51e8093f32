//! Amounts of memory and data, with systemd's suffixes to the base 1024.

const PREFIXES: [char; 4] = ['K', 'M', 'G', 'T'];

/// Parses a size such as `512M`, `1.5G` or `2GiB`. A number without a suffix counts bytes.
pub fn parse(text: &str) -> Option<u64> {
    let text = text.trim().to_ascii_uppercase();
    let number = text.trim_end_matches(|letter: char| letter.is_ascii_alphabetic());
    let suffix = &text[number.len()..];
    let shift = if ["", "B"].contains(&suffix) {
        0
    } else {
        let is_suffix =
            |prefix| suffix.strip_prefix(prefix).is_some_and(|rest| ["", "B", "I", "IB"].contains(&rest));
        10 * (PREFIXES.into_iter().position(is_suffix)? + 1)
    };
    let number = number.trim_end();
    let (whole, fraction) = number.split_once('.').unwrap_or((number, ""));
    let digits: u64 = format!("{whole}{fraction}").parse().ok()?;
    let divisor = 10_u128.checked_pow(u32::try_from(fraction.len()).ok()?)?;
    u64::try_from((u128::from(digits) << shift) / divisor).ok()
}

/// Formats a size with at most one decimal place, rounded down.
pub fn format(bytes: u64) -> String {
    let units = PREFIXES.into_iter().zip([10, 20, 30, 40]);
    let Some((prefix, shift)) = units.rev().find(|(_, shift)| bytes >> shift > 0) else {
        return format!("{bytes} B");
    };
    let tenths = (u128::from(bytes) * 10) >> shift;
    match (tenths / 10, tenths % 10) {
        (whole, 0) => format!("{whole} {prefix}iB"),
        (whole, tenth) => format!("{whole}.{tenth} {prefix}iB"),
    }
}

#[cfg(test)]
mod tests {
    use super::{format, parse};

    #[test]
    fn accepts_the_spellings_of_systemd_docker_and_kubernetes() {
        for text in ["1536M", "1536m", "1.5G", "1.5 GiB", "1.5gb", "1536Mi", "1610612736"] {
            assert_eq!(parse(text).map(format).as_deref(), Some("1.5 GiB"), "{text}");
        }
        for text in ["", "M", "-1G", "1,5G", "50%", "1X", "1GG", "99999999999T"] {
            assert_eq!(parse(text), None, "{text}");
        }
        assert_eq!([0, 1023, 1024].map(format), ["0 B", "1023 B", "1 KiB"]);
    }
}
