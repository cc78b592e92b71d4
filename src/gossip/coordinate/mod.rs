//! Network coordinates: Vivaldi with height, adjustment and gravity (`spec/gossip.md` 5).
//!
//! Floating-point operations run in the same order as in Consul, so results are bit-identical.

mod payload;
#[cfg(test)]
mod tests;

pub use payload::{decode_payload, encode_payload};

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use std::collections::HashMap;
use std::time::Duration;
use tribune_types::Coordinate;
use tribune_types::coordinate::DIMENSIONS;

/// Maximum error estimate, and the initial value for a new node.
const ERROR_MAX: f64 = 1.5;
/// Weight of a new observation in the error estimate.
const CE: f64 = 0.25;
/// Weight of a new observation in the position.
const CC: f64 = 0.25;
/// Number of samples used to compute the adjustment.
const ADJUSTMENT_WINDOW: usize = 20;
/// Minimum height, in seconds.
const HEIGHT_MIN: f64 = 10.0e-6;
/// Number of RTT samples per node in the median filter.
const LATENCY_FILTER: usize = 3;
/// Pull towards the origin; larger is weaker.
const GRAVITY_RHO: f64 = 150.0;
/// Distances below this threshold are treated as zero.
const ZERO: f64 = 1.0e-6;
/// Maximum RTT accepted as a valid sample.
const MAX_RTT: Duration = Duration::from_secs(10);
/// Maximum number of nodes tracked, which exceeds any practical pool size.
const MAX_NODES: usize = 65_536;

/// Recent RTT samples and the last coordinate of a remote node.
struct Peer {
    latencies: Vec<f64>,
    coordinate: Coordinate,
}

/// Maintains the local node's Vivaldi coordinate from RTT observations.
pub struct Client {
    coordinate: Coordinate,
    origin: Coordinate,
    adjustments: [f64; ADJUSTMENT_WINDOW],
    next_adjustment: usize,
    peers: HashMap<String, Peer>,
    resets: u64,
    rng: StdRng,
}

impl Client {
    /// Creates a client at the origin. `seed` determines the random direction in which two nodes at
    /// the same point are pushed apart.
    pub fn new(seed: u64) -> Self {
        Client {
            coordinate: Coordinate::default(),
            origin: Coordinate::default(),
            adjustments: [0.0; ADJUSTMENT_WINDOW],
            next_adjustment: 0,
            peers: HashMap::new(),
            resets: 0,
            rng: StdRng::seed_from_u64(seed),
        }
    }

    /// Returns the local coordinate.
    pub fn coordinate(&self) -> &Coordinate {
        &self.coordinate
    }

    /// Replaces the local coordinate.
    pub fn set_coordinate(&mut self, coordinate: Coordinate) -> Result<(), CoordinateError> {
        validate(&coordinate)?;
        self.coordinate = coordinate;
        Ok(())
    }

    /// Updates the local coordinate from an RTT to `node`, whose coordinate is `other`, and returns
    /// it. Invalid input returns an error and changes nothing.
    pub fn update(&mut self, node: &str, other: &Coordinate, rtt: Duration) -> Result<&Coordinate, CoordinateError> {
        validate(other)?;
        if rtt > MAX_RTT {
            return Err(CoordinateError::RttTooLong(rtt));
        }
        let rtt = self.median_rtt(node, rtt.as_secs_f64());
        self.vivaldi(other, rtt);
        self.adjust(other, rtt);
        self.apply_gravity();
        if !self.coordinate.is_valid() {
            self.resets += 1;
            self.coordinate = Coordinate::default();
        }
        if let Some(peer) = self.peers.get_mut(node) {
            peer.coordinate.clone_from(other);
        }
        Ok(&self.coordinate)
    }

    /// Returns the last observed coordinate of `node`.
    pub fn peer_coordinate(&self, node: &str) -> Option<&Coordinate> {
        self.peers.get(node).map(|peer| &peer.coordinate)
    }

    /// Removes the cached state for `node`.
    pub fn remove_node(&mut self, node: &str) {
        self.peers.remove(node);
    }

    /// Returns how many times the local coordinate became invalid and was reset.
    pub fn resets(&self) -> u64 {
        self.resets
    }

    /// Records `rtt` and returns the median of the node's recent samples.
    fn median_rtt(&mut self, node: &str, rtt: f64) -> f64 {
        if !self.peers.contains_key(node) {
            if self.peers.len() >= MAX_NODES {
                return rtt;
            }
            let peer = Peer { latencies: Vec::with_capacity(LATENCY_FILTER + 1), coordinate: Coordinate::default() };
            self.peers.insert(node.to_owned(), peer);
        }
        let latencies = &mut self.peers.get_mut(node).expect("just inserted").latencies;
        latencies.push(rtt);
        if latencies.len() > LATENCY_FILTER {
            latencies.remove(0);
        }
        let mut sorted = latencies.clone();
        sorted.sort_by(f64::total_cmp);
        sorted[sorted.len() / 2]
    }

    fn vivaldi(&mut self, other: &Coordinate, rtt: f64) {
        let distance = seconds(distance(&self.coordinate, other));
        let rtt = rtt.max(ZERO);
        let relative_error = (distance - rtt).abs() / rtt;
        let total_error = (self.coordinate.error + other.error).max(ZERO);
        let weight = self.coordinate.error / total_error;
        let error = CE * weight * relative_error + self.coordinate.error * (1.0 - CE * weight);
        self.coordinate.error = error.min(ERROR_MAX);
        let force = CC * weight * (rtt - distance);
        apply_force(&mut self.coordinate, force, other, &mut self.rng);
    }

    fn adjust(&mut self, other: &Coordinate, rtt: f64) {
        self.adjustments[self.next_adjustment] = rtt - raw_distance(&self.coordinate, other);
        self.next_adjustment = (self.next_adjustment + 1) % ADJUSTMENT_WINDOW;
        let sum = self.adjustments.iter().fold(0.0, |sum, sample| sum + sample);
        self.coordinate.adjustment = sum / (2.0 * ADJUSTMENT_WINDOW as f64);
    }

    fn apply_gravity(&mut self) {
        let distance_from_origin = seconds(distance(&self.origin, &self.coordinate));
        let force = -(distance_from_origin / GRAVITY_RHO).powi(2);
        apply_force(&mut self.coordinate, force, &self.origin, &mut self.rng);
    }
}

/// Returns the estimated RTT between two coordinates, truncated to nanoseconds.
pub fn distance(a: &Coordinate, b: &Coordinate) -> Duration {
    let raw = raw_distance(a, b);
    let adjusted = raw + a.adjustment + b.adjustment;
    let seconds = if adjusted > 0.0 { adjusted } else { raw };
    // The cast truncates; NaN and negative values become 0.
    Duration::from_nanos((seconds * 1.0e9) as u64)
}

fn seconds(duration: Duration) -> f64 {
    duration.as_secs() as f64 + f64::from(duration.subsec_nanos()) / 1.0e9
}

fn raw_distance(a: &Coordinate, b: &Coordinate) -> f64 {
    magnitude(&difference(&a.vec, &b.vec)) + a.height + b.height
}

fn difference(a: &[f64], b: &[f64]) -> Vec<f64> {
    a.iter().zip(b).map(|(a, b)| a - b).collect()
}

fn magnitude(vec: &[f64]) -> f64 {
    vec.iter().fold(0.0, |sum, part| sum + part * part).sqrt()
}

/// Moves `coordinate` by `force` away from `other`.
fn apply_force(coordinate: &mut Coordinate, force: f64, other: &Coordinate, rng: &mut StdRng) {
    let (direction, magnitude) = direction(&coordinate.vec, &other.vec, rng);
    for (part, unit) in coordinate.vec.iter_mut().zip(direction) {
        *part += unit * force;
    }
    if magnitude > ZERO {
        let height = (coordinate.height + other.height) * force / magnitude + coordinate.height;
        coordinate.height = height.max(HEIGHT_MIN);
    }
}

/// Returns the unit vector from `from` to `to` and their distance, or a random unit vector and 0 if
/// the points coincide.
fn direction(to: &[f64], from: &[f64], rng: &mut StdRng) -> (Vec<f64>, f64) {
    let scaled = |vec: Vec<f64>, factor: f64| vec.into_iter().map(|part| part * factor).collect::<Vec<_>>();
    let away = difference(to, from);
    let length = magnitude(&away);
    if length > ZERO {
        return (scaled(away, 1.0 / length), length);
    }
    let random: Vec<f64> = to.iter().map(|_| rng.random::<f64>() - 0.5).collect();
    let length = magnitude(&random);
    if length > ZERO {
        return (scaled(random, 1.0 / length), 0.0);
    }
    let mut axis = vec![0.0; to.len()];
    axis[0] = 1.0;
    (axis, 0.0)
}

/// Why a coordinate or a measurement was rejected.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum CoordinateError {
    /// The vector has the wrong number of dimensions.
    #[error("dimensions aren't compatible")]
    Dimensions,
    /// A component is NaN or infinite.
    #[error("coordinate is invalid")]
    NotFinite,
    /// This round-trip time is implausibly long.
    #[error("round trip time not in valid range, duration {0:?} is not a positive value less than {MAX_RTT:?}")]
    RttTooLong(Duration),
}

fn validate(coordinate: &Coordinate) -> Result<(), CoordinateError> {
    if coordinate.vec.len() != DIMENSIONS {
        return Err(CoordinateError::Dimensions);
    }
    if !coordinate.is_valid() {
        return Err(CoordinateError::NotFinite);
    }
    Ok(())
}
