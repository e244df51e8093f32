//! Chooses the time of a certificate's renewal.

use std::ops::Range;

use corediscover_catalog::acme::Certificate;

use super::{DAY, HOUR};

/// The time in the CA's suggested window, or else the end of the second third of the lifetime.
pub fn renewal_time(certificate: &Certificate, window: Option<Range<i64>>) -> i64 {
    let Certificate { not_after, received_at, .. } = *certificate;
    let lifetime = certificate.lifetime();
    let (time, minimum_age) = match window.filter(|window| !window.is_empty()) {
        Some(window) => {
            // RFC 9773 asks for a random time. This one is the same for every leader and every query.
            let seed = certificate
                .chain
                .bytes()
                .fold(0_i64, |sum, byte| sum.wrapping_mul(31).wrapping_add(byte.into()));
            let time = window.start + seed.rem_euclid(window.end - window.start);
            (time.min(not_after - lifetime / 8), HOUR)
        }
        None => (certificate.two_thirds(), 2 * DAY),
    };
    // With a wrong clock, each new certificate would be due at once. Let's Encrypt issues five for a name in a week.
    time.max(received_at + minimum_age.min(lifetime / 3).max(1))
}
