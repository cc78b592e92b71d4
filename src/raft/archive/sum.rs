//! The SHA-256 digest that identifies and verifies archives.

use ring::digest::{Context, SHA256};

/// An incremental SHA-256 hasher. It uses `ring`, which is twice as fast on CPUs without SHA
/// instructions.
#[derive(Clone)]
pub(crate) struct Sha256(Context);

impl Default for Sha256 {
    fn default() -> Self {
        Sha256(Context::new(&SHA256))
    }
}

impl Sha256 {
    /// Returns the digest of `bytes`.
    pub fn digest(bytes: &[u8]) -> [u8; 32] {
        let mut sum = Sha256::default();
        sum.update(bytes);
        sum.finish()
    }

    /// Hashes more bytes.
    pub fn update(&mut self, bytes: &[u8]) {
        self.0.update(bytes);
    }

    /// Returns the digest.
    pub fn finish(self) -> [u8; 32] {
        self.0.finish().as_ref().try_into().expect("SHA-256 has 32 bytes")
    }
}
