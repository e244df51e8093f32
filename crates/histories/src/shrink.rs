//! Shrinks a failing run by removing steps for as long as it still fails.

use std::time::{Duration, Instant};

/// Returns the shortest list found within `limit` for which `fails` is true. It must be true for `steps`.
pub(super) fn shrink<T: Clone>(steps: &[T], limit: Duration, fails: impl Fn(&[T]) -> bool) -> Vec<T> {
    let end = Instant::now() + limit;
    let mut steps = steps.to_vec();
    // Steps after the failure are irrelevant: find the shortest failing prefix by bisection.
    let (mut short, mut long) = (0, steps.len());
    while short < long && Instant::now() < end {
        let middle = usize::midpoint(short, long);
        if fails(&steps[..middle]) {
            long = middle;
        } else {
            short = middle + 1;
        }
    }
    if fails(&steps[..long]) {
        steps.truncate(long);
    }
    let mut chunk = steps.len().div_ceil(2).max(1);
    loop {
        let mut removed = false;
        let mut at = 0;
        while at < steps.len() {
            if Instant::now() >= end {
                return steps;
            }
            let mut fewer = steps[..at].to_vec();
            fewer.extend_from_slice(&steps[steps.len().min(at + chunk)..]);
            if fails(&fewer) {
                steps = fewer;
                removed = true;
            } else {
                at += chunk;
            }
        }
        if chunk == 1 && !removed {
            return steps;
        }
        if !removed {
            chunk = chunk.div_ceil(2);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::shrink;

    #[test]
    fn only_necessary_steps_remain() {
        let steps: Vec<u32> = (0..1000).collect();
        let fails = |steps: &[u32]| steps.contains(&17) && steps.contains(&800);
        assert_eq!(shrink(&steps, Duration::from_mins(1), fails), [17, 800]);
    }
}
