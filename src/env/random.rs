//! The random source.

use crate::simulator;
use rand::{Rng, RngExt, TryRng};
use std::convert::Infallible;
use uuid::Uuid;

/// A handle to the random source; see [`rng`].
#[derive(Clone, Copy, Debug)]
pub struct Random(());

/// Returns the random source: the cryptographically secure [`rand::rng`] in production, and the
/// seeded sequence in a simulation.
pub fn rng() -> Random {
    Random(())
}

/// Returns a random UUID (RFC 9562, version 4). In production its bits come directly from the
/// operating system, so it can serve as a secret.
pub fn uuid() -> Uuid {
    match simulator() {
        None => Uuid::new_v4(),
        Some(_) => uuid::Builder::from_random_bytes(rng().random()).into_uuid(),
    }
}

impl TryRng for Random {
    type Error = Infallible;

    fn try_next_u32(&mut self) -> Result<u32, Infallible> {
        self.try_next_u64().map(|value| value as u32)
    }

    fn try_next_u64(&mut self) -> Result<u64, Infallible> {
        Ok(simulator().map_or_else(|| rand::rng().next_u64(), |simulator| simulator.next_u64()))
    }

    fn try_fill_bytes(&mut self, bytes: &mut [u8]) -> Result<(), Infallible> {
        let Some(simulator) = simulator() else {
            rand::rng().fill_bytes(bytes);
            return Ok(());
        };
        for chunk in bytes.chunks_mut(8) {
            chunk.copy_from_slice(&simulator.next_u64().to_le_bytes()[..chunk.len()]);
        }
        Ok(())
    }
}
