//! Network coordinates: every agent has a position in a space in which distances are round-trip times.
//!
//! Vivaldi (Dabek et al., 2004) moves an agent's coordinate slightly after each measured round trip, until
//! the distances fit. Serf and Consul, whose constants are used here, add three things: a latency filter that
//! discards single slow responses, gravity towards the origin to prevent drift (both Ledlie et al., 2007),
//! and an adjustment term for non-Euclidean effects (Lee et al., 2010). All numbers are seconds, except for
//! the error, which is a ratio.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use corediscover_base::rng::Rng;
use serde::{Deserialize, Serialize};

/// Dimensions of the Euclidean part.
pub const DIMENSIONS: usize = 8;
/// Upper bound of the error estimate, and its initial value before the first measurement.
const ERROR_MAX: f64 = 1.5;
/// Maximum weight of one measurement in the moving average of the error (the paper's `c_e`).
const ERROR_SHARE: f64 = 0.25;
/// Maximum fraction of the difference between measured and estimated round-trip time by which one measurement
/// moves the coordinate (the paper's `c_c`).
const MOVE_SHARE: f64 = 0.25;
/// Number of measurements over which the adjustment is averaged.
const ADJUSTMENT_WINDOW: u8 = 20;
/// Smallest height. A height of zero could never grow.
const HEIGHT_MIN: f64 = 10.0e-6;
/// Number of recent round trips per node whose median is used.
const LATENCY_FILTER: usize = 3;
/// Distance from the origin at which gravity pulls by one second; it grows with the square of the distance.
const GRAVITY_RHO: f64 = 150.0;
/// Distances below this value are treated as zero.
const ZERO_THRESHOLD: f64 = 1.0e-6;
/// Longest round-trip time that is accepted as a measurement. It also bounds each component of a valid
/// coordinate.
const ROUND_TRIP_MAX: Duration = Duration::from_secs(10);

/// The position of an agent. The fields have the names of Consul's API.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct Coordinate {
    /// The Euclidean part.
    pub vec: [f64; DIMENSIONS],
    /// The expected relative error of distances estimated from this coordinate; 0 means exact.
    pub error: f64,
    /// Added to every distance.
    pub adjustment: f64,
    /// The latency of the agent's own link, which is part of every round trip.
    pub height: f64,
}

impl Default for Coordinate {
    /// The origin, where every agent starts.
    fn default() -> Self {
        Self { vec: [0.0; DIMENSIONS], error: ERROR_MAX, adjustment: 0.0, height: HEIGHT_MIN }
    }
}

impl Coordinate {
    /// How far `new` is from this coordinate.
    pub fn moved_to(&self, new: &Self) -> Duration {
        let moved = magnitude(&difference(&self.vec, &new.vec)) + (self.height - new.height).abs();
        Duration::try_from_secs_f64(moved + (self.adjustment - new.adjustment).abs()).unwrap_or(Duration::MAX)
    }

    /// The estimated round trip between two agents.
    pub fn distance(&self, other: &Self) -> Duration {
        // Only invalid coordinates can be too far apart for a `Duration`.
        Duration::try_from_secs_f64(self.seconds_to(other)).unwrap_or(Duration::MAX)
    }

    fn seconds_to(&self, other: &Self) -> f64 {
        let raw = self.raw_seconds_to(other);
        let adjusted = raw + self.adjustment + other.adjustment;
        if adjusted > 0.0 { adjusted } else { raw }
    }

    fn raw_seconds_to(&self, other: &Self) -> f64 {
        magnitude(&difference(&self.vec, &other.vec)) + self.height + other.height
    }

    /// Whether all components are within their valid ranges.
    pub fn is_valid(&self) -> bool {
        let limit = ROUND_TRIP_MAX.as_secs_f64();
        let signed = self.vec.iter().chain([&self.adjustment]);
        signed.copied().all(|number| number.abs() <= limit)
            && (0.0..=limit).contains(&self.height)
            && (0.0..=ERROR_MAX).contains(&self.error)
    }

    /// Moves by `force` seconds away from `other`, or towards it when the force is negative.
    fn push(&mut self, force: f64, other: &Self, rng: &mut Rng) {
        let apart = difference(&self.vec, &other.vec);
        let distance = magnitude(&apart);
        if distance > ZERO_THRESHOLD {
            self.vec = added(&self.vec, &apart, force / distance);
            let height = (self.height + other.height) * force / distance + self.height;
            self.height = height.max(HEIGHT_MIN);
        } else {
            // Both are at the same position, so pick a random direction.
            self.vec = added(&self.vec, &random_direction(rng), force);
        }
    }
}

fn difference(one: &[f64; DIMENSIONS], other: &[f64; DIMENSIONS]) -> [f64; DIMENSIONS] {
    added(one, other, -1.0)
}

fn added(one: &[f64; DIMENSIONS], other: &[f64; DIMENSIONS], times: f64) -> [f64; DIMENSIONS] {
    std::array::from_fn(|axis| other[axis].mul_add(times, one[axis]))
}

fn magnitude(vec: &[f64; DIMENSIONS]) -> f64 {
    vec.iter().map(|part| part * part).sum::<f64>().sqrt()
}

fn random_direction(rng: &mut Rng) -> [f64; DIMENSIONS] {
    let vec: [f64; DIMENSIONS] = std::array::from_fn(|_| rng.fraction() - 0.5);
    let length = magnitude(&vec);
    if length > ZERO_THRESHOLD {
        vec.map(|part| part / length)
    } else {
        std::array::from_fn(|axis| if axis == 0 { 1.0 } else { 0.0 })
    }
}

/// Why a measurement is not used.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum Unusable {
    /// The other node's coordinate is corrupt or forged.
    #[error("the other node's coordinate is not valid")]
    Coordinate,
    /// The round trip is implausibly long.
    #[error("a round trip of {0:?} is longer than {ROUND_TRIP_MAX:?}")]
    RoundTrip(Duration),
}

/// An agent's own coordinate, and the measurements from which it is computed.
#[derive(Debug, Clone)]
pub struct Estimator {
    coordinate: Coordinate,
    /// Measured minus estimated seconds, for the latest [`ADJUSTMENT_WINDOW`] measurements.
    deviations: VecDeque<f64>,
    /// The latest round trips in seconds, by node.
    latencies: BTreeMap<String, VecDeque<f64>>,
    rng: Rng,
}

impl Estimator {
    /// Creates an estimator at the origin. `seed` determines the direction in which it first moves.
    pub fn new(seed: u64) -> Self {
        Self {
            coordinate: Coordinate::default(),
            deviations: VecDeque::new(),
            latencies: BTreeMap::new(),
            rng: Rng::new(seed),
        }
    }

    /// The current coordinate.
    pub fn coordinate(&self) -> &Coordinate {
        &self.coordinate
    }

    /// Updates the coordinate with a measured round trip to `node`, whose coordinate is `other`, and returns it.
    ///
    /// # Errors
    /// Fails if the measurement is implausible. The coordinate is then unchanged.
    pub fn update(
        &mut self,
        node: &str,
        other: &Coordinate,
        round_trip: Duration,
    ) -> Result<&Coordinate, Unusable> {
        if !other.is_valid() {
            return Err(Unusable::Coordinate);
        }
        if round_trip > ROUND_TRIP_MAX {
            return Err(Unusable::RoundTrip(round_trip));
        }
        let seconds = self.median_latency(node, round_trip.as_secs_f64());
        self.move_by_measurement(other, seconds);
        self.adjust(other, seconds);
        self.apply_gravity();
        if !self.coordinate.is_valid() {
            // Contradictory measurements can push a coordinate out of range. Reset it to the origin.
            self.coordinate = Coordinate::default();
            self.deviations.clear();
        }
        Ok(&self.coordinate)
    }

    /// Drops the measurements of a node that is gone.
    pub fn forget(&mut self, node: &str) {
        self.latencies.remove(node);
    }

    fn median_latency(&mut self, node: &str, seconds: f64) -> f64 {
        let latest = self.latencies.entry(node.to_owned()).or_default();
        latest.push_back(seconds);
        if latest.len() > LATENCY_FILTER {
            latest.pop_front();
        }
        let mut sorted: Vec<f64> = latest.iter().copied().collect();
        sorted.sort_by(f64::total_cmp);
        sorted[sorted.len() / 2]
    }

    fn move_by_measurement(&mut self, other: &Coordinate, seconds: f64) {
        let seconds = seconds.max(ZERO_THRESHOLD);
        let own = &mut self.coordinate;
        let estimated = own.seconds_to(other);
        let wrongness = (estimated - seconds).abs() / seconds;
        // The less certain of the two agents moves more.
        let weight = own.error / (own.error + other.error).max(ZERO_THRESHOLD);
        let share = ERROR_SHARE * weight;
        own.error = (share * wrongness + own.error * (1.0 - share)).min(ERROR_MAX);
        own.push(MOVE_SHARE * weight * (seconds - estimated), other, &mut self.rng);
    }

    fn adjust(&mut self, other: &Coordinate, seconds: f64) {
        self.deviations.push_back(seconds - self.coordinate.raw_seconds_to(other));
        if self.deviations.len() > usize::from(ADJUSTMENT_WINDOW) {
            self.deviations.pop_front();
        }
        // Half of the mean, because a distance includes the adjustments of both ends. Missing measurements count as
        // zero.
        self.coordinate.adjustment =
            self.deviations.iter().sum::<f64>() / (2.0 * f64::from(ADJUSTMENT_WINDOW));
    }

    fn apply_gravity(&mut self) {
        let origin = Coordinate::default();
        let pull = (origin.seconds_to(&self.coordinate) / GRAVITY_RHO).powi(2);
        self.coordinate.push(-pull, &origin, &mut self.rng);
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use corediscover_base::rng::Rng;

    use super::{Coordinate, DIMENSIONS, ERROR_MAX, Estimator, HEIGHT_MIN, Unusable};

    fn at(first: f64) -> Coordinate {
        let mut vec = [0.0; DIMENSIONS];
        vec[0] = first;
        Coordinate { vec, ..Coordinate::default() }
    }

    #[track_caller]
    fn assert_close(found: f64, wanted: f64) {
        assert!((found - wanted).abs() < 1.0e-10, "{found} instead of {wanted}");
    }

    #[test]
    fn one_measurement_matches_hand_computed_values() {
        // 1 ms apart with two heights of 10 µs: 1.02 ms estimated, 2 ms measured.
        let mut client = Estimator::new(1);
        let new = client.update("a", &at(0.001), Duration::from_millis(2)).unwrap();
        // Relative error 0.49, weight 1/2: error 0.125 · 0.49 + 0.875 · 1.5, force 0.125 · 0.98 ms.
        assert_close(new.error, 1.373_75);
        assert_close(new.vec[0], -0.000_122_5);
        assert_close(new.height, 0.000_012_45);
        // The estimate is now 1.14495 ms; the adjustment is 1/40 of the remaining deviation.
        assert_close(new.adjustment, 0.000_021_376_25);
    }

    #[test]
    fn distances_are_symmetric_and_never_negative() {
        let (mut one, other) = (at(0.001), at(-0.002));
        assert_eq!(one.distance(&other), Duration::from_micros(3020));
        assert_eq!(other.distance(&one), Duration::from_micros(3020));
        one.adjustment = 0.001;
        assert_eq!(other.distance(&one), Duration::from_micros(4020));
        one.adjustment = -0.5;
        assert_eq!(
            other.distance(&one),
            Duration::from_micros(3020),
            "an adjustment that makes the distance negative is ignored"
        );
    }

    /// Simulates agents in a plane, each behind its own link. Round trips vary by up to 10 %, and one in 50
    /// takes ten times as long.
    #[test]
    fn coordinates_of_a_simulated_network_predict_its_round_trips() {
        const AGENTS: usize = 25;
        let mut rng = Rng::new(4);
        let places: Vec<[f64; 3]> =
            (0..AGENTS).map(|_| [rng.fraction(), rng.fraction(), rng.fraction()]).collect();
        let truth = |one: usize, other: usize| {
            let (a, b) = (places[one], places[other]);
            0.08 * (a[0] - b[0]).hypot(a[1] - b[1]) + 0.002 * (a[2] + b[2]) + 0.001
        };
        let mut clients: Vec<Estimator> = (0..AGENTS).map(|agent| Estimator::new(agent as u64)).collect();
        for _ in 0..400 {
            for one in 0..AGENTS {
                let other = (one + 1 + rng.below(AGENTS - 1)) % AGENTS;
                let slow = if rng.below(50) == 0 { 10.0 } else { 1.0 };
                let measured = truth(one, other) * (1.0 + rng.fraction() / 10.0) * slow;
                let there = clients[other].coordinate().clone();
                clients[one].update(&other.to_string(), &there, Duration::from_secs_f64(measured)).unwrap();
            }
        }
        let mut errors = Vec::new();
        for one in 0..AGENTS {
            for other in 0..one {
                let estimated = clients[one].coordinate().distance(clients[other].coordinate()).as_secs_f64();
                errors.push((estimated / truth(one, other) - 1.0).abs());
            }
        }
        errors.sort_by(f64::total_cmp);
        let (middle, most) = (errors[errors.len() / 2], errors[errors.len() * 9 / 10]);
        assert!(
            middle < 0.1 && most < 0.3,
            "relative error of the estimates: median {middle}, 90th percentile {most}"
        );
        assert!(clients.iter().all(|client| client.coordinate().error < 0.3));
    }

    #[test]
    fn agents_that_start_in_one_place_separate() {
        let (mut one, mut other) = (Estimator::new(1), Estimator::new(2));
        for _ in 0..200 {
            let there = other.coordinate().clone();
            one.update("other", &there, Duration::from_millis(50)).unwrap();
            let there = one.coordinate().clone();
            other.update("one", &there, Duration::from_millis(50)).unwrap();
        }
        let distance = one.coordinate().distance(other.coordinate()).as_secs_f64();
        assert!((distance - 0.05).abs() < 0.001, "{distance}");
    }

    #[test]
    fn single_slow_response_does_not_move_a_settled_agent() {
        let there = at(0.01);
        let mut client = Estimator::new(1);
        for _ in 0..50 {
            client.update("a", &there, Duration::from_millis(10)).unwrap();
        }
        let before = client.coordinate().distance(&there).as_secs_f64();
        client.update("a", &there, Duration::from_secs(3)).unwrap();
        let after = client.coordinate().distance(&there).as_secs_f64();
        assert!((before - after).abs() < 0.0005, "{before} {after}");
    }

    #[test]
    fn invalid_measurements_are_rejected_and_change_nothing() {
        let mut client = Estimator::new(1);
        client.update("a", &at(0.01), Duration::from_millis(5)).unwrap();
        let before = client.coordinate().clone();
        let good = Coordinate::default();
        for bad in [
            at(f64::NAN),
            at(f64::INFINITY),
            at(1.0e9),
            Coordinate { error: f64::NAN, ..good.clone() },
            Coordinate { error: -1.0, ..good.clone() },
            Coordinate { height: -0.1, ..good.clone() },
            Coordinate { height: f64::NAN, ..good.clone() },
            Coordinate { adjustment: f64::NEG_INFINITY, ..good.clone() },
        ] {
            assert_eq!(
                client.update("a", &bad, Duration::from_millis(5)),
                Err(Unusable::Coordinate),
                "{bad:?}"
            );
        }
        let long = Duration::from_secs(11);
        assert_eq!(client.update("a", &good, long), Err(Unusable::RoundTrip(long)));
        assert_eq!(*client.coordinate(), before);
        client.update("a", &good, Duration::ZERO).unwrap();
        assert!(client.coordinate().is_valid());
    }

    #[test]
    fn a_coordinate_stays_valid_with_any_valid_measurements() {
        let mut rng = Rng::new(9);
        let mut client = Estimator::new(3);
        for _ in 0..20_000 {
            let mut number = |limit: f64| (rng.fraction() * 2.0 - 1.0) * limit;
            let other = Coordinate {
                vec: std::array::from_fn(|_| number(10.0)),
                error: number(ERROR_MAX).abs(),
                adjustment: number(10.0),
                height: number(10.0).abs(),
            };
            let round_trip = Duration::from_secs_f64(number(10.0).abs());
            assert!(client.update("a", &other, round_trip).unwrap().is_valid());
            assert!(client.coordinate().height >= HEIGHT_MIN);
        }
        client.forget("a");
        assert!(client.latencies.is_empty());
    }
}
