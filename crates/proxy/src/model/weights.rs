//! Converts Fabio's `weight=`, which is a share of a route's requests, into HAProxy's relative weights.
//!
//! Shares are scaled to a sum of 1 if their sum is larger, or if every instance has one. They are rounded to
//! 1/256 of the largest share, and a positive share is never rounded to zero.

/// The share that stands for all requests.
const WHOLE: u32 = 1_000_000;
/// HAProxy's largest weight.
const WEIGHT_MAX: u16 = 256;
/// HAProxy's default weight.
pub(super) const WEIGHT_DEFAULT: u16 = 1;

/// Parses the value of `weight=` into millionths. As in Fabio, zero or less means that the share is not fixed.
#[expect(clippy::cast_possible_truncation, clippy::cast_sign_loss, reason = "the range is checked first")]
pub(super) fn share(value: &str) -> Result<u32, String> {
    match value.parse::<f64>() {
        Ok(share) if share <= 0.0 => Ok(0),
        Ok(share) if share <= 1000.0 => Ok(((share * f64::from(WHOLE)).round() as u32).max(1)),
        _ => Err(format!(
            "`weight={value}` is not a number up to 1000: write `weight=0.1` for a tenth of the requests"
        )),
    }
}

/// Returns the function from a share to its weight, given the shares of a route's healthy instances.
/// Instances without a share divide the remaining requests equally.
pub(super) fn scale(shares: impl Iterator<Item = u32>) -> impl Fn(u32) -> u16 {
    let (mut sum, mut largest, mut others) = (0_u32, 0, 0_u32);
    for share in shares {
        sum = sum.saturating_add(share);
        largest = largest.max(share);
        others += u32::from(share == 0);
    }
    let remainder = if others == 0 { 0 } else { WHOLE.saturating_sub(sum).div_ceil(others) };
    let largest = u64::from(largest.max(remainder));
    move |share| match if share == 0 { remainder } else { share } {
        _ if sum == 0 => WEIGHT_DEFAULT,
        0 => 0,
        share => {
            let rounded = (u64::from(share) * u64::from(WEIGHT_MAX) + largest / 2) / largest;
            u16::try_from(rounded).unwrap_or(WEIGHT_MAX).max(1)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{scale, share};

    #[test]
    fn weights_give_each_instance_its_share() {
        for (values, wanted) in [
            ("0 -1", &[1, 1][..]),
            (".2 0", &[64, 256]),
            ("0.5 0 0", &[256, 128, 128]),
            ("0.1 0.2", &[128, 256]),
            ("80 20 0", &[256, 64, 0]),
            ("1e-9 0", &[1, 256]),
        ] {
            let shares = values.split(' ').map(|value| share(value).unwrap());
            assert_eq!(shares.clone().map(scale(shares)).collect::<Vec<_>>(), wanted, "{values}");
        }
    }
}
