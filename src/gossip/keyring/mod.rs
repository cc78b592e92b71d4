//! The gossip keyring. The primary key encrypts; any key can decrypt (`spec/gossip.md` 2.6, 4.5,
//! 6.7).

mod file;
#[cfg(test)]
mod tests;

pub use file::create_file;

use crate::wire::Cipher;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use parking_lot::RwLock;
use std::fmt;
use std::path::Path;
use std::sync::Arc;

/// An invalid key or keyring operation. The messages are shown to peers and users.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// The key is not 16, 24 or 32 bytes long.
    #[error("key size must be 16, 24 or 32 bytes")]
    KeySize,
    /// The key to use is not installed.
    #[error("Requested key is not in the keyring")]
    UnknownKey,
    /// The primary key cannot be removed.
    #[error("Removing the primary key is not allowed")]
    PrimaryKey,
    /// A file or string does not contain valid keys.
    #[error("{0}")]
    Malformed(String),
    /// A file could not be read or written.
    #[error("{0}")]
    File(String),
}

/// The gossip encryption keys, shared by all senders and receivers. Always has a primary key.
pub struct Keyring {
    /// Copy-on-write, so that no lock is held during encryption or decryption.
    ciphers: RwLock<Arc<[Arc<Cipher>]>>,
}

impl Keyring {
    /// Creates a keyring from at least one key. The first key is the primary.
    pub fn new<K: AsRef<[u8]>>(keys: &[K]) -> Result<Self, Error> {
        let mut ciphers: Vec<Arc<Cipher>> = Vec::with_capacity(keys.len());
        for key in keys {
            let cipher = Cipher::new(key.as_ref()).ok_or(Error::KeySize)?;
            if ciphers.iter().all(|other| other.key() != cipher.key()) {
                ciphers.push(Arc::new(cipher));
            }
        }
        if ciphers.is_empty() {
            return Err(Error::Malformed("keyring holds no keys".into()));
        }
        Ok(Keyring { ciphers: RwLock::new(ciphers.into()) })
    }

    /// Creates a keyring from base64 keys. The first key is the primary.
    pub fn from_base64<T: AsRef<str>>(encoded_keys: &[T]) -> Result<Self, Error> {
        let keys = encoded_keys.iter().map(|text| decode_key(text.as_ref())).collect::<Result<Vec<_>, _>>()?;
        Keyring::new(&keys)
    }

    /// Returns the raw keys, primary first.
    pub fn keys(&self) -> Vec<Vec<u8>> {
        self.ciphers().iter().map(|cipher| cipher.key().to_vec()).collect()
    }

    /// Returns the keys in base64, primary first.
    pub fn base64(&self) -> Vec<String> {
        self.ciphers().iter().map(|cipher| encode_key(cipher.key())).collect()
    }

    /// Returns the primary key.
    pub fn primary(&self) -> Vec<u8> {
        self.primary_cipher().key().to_vec()
    }

    /// Returns the cipher for the primary key.
    pub fn primary_cipher(&self) -> Arc<Cipher> {
        self.ciphers.read()[0].clone()
    }

    /// Returns the ciphers in the order in which decryption tries them.
    pub fn ciphers(&self) -> Arc<[Arc<Cipher>]> {
        self.ciphers.read().clone()
    }

    /// Adds a key. Does nothing if it is already installed.
    pub fn install(&self, key: &[u8]) -> Result<(), Error> {
        let cipher = Cipher::new(key).ok_or(Error::KeySize)?;
        let mut ciphers = self.ciphers.write();
        if ciphers.iter().all(|other| other.key() != key) {
            *ciphers = ciphers.iter().cloned().chain([Arc::new(cipher)]).collect();
        }
        Ok(())
    }

    /// Makes an installed key the primary one.
    pub fn use_key(&self, key: &[u8]) -> Result<(), Error> {
        let mut ciphers = self.ciphers.write();
        let primary = ciphers.iter().find(|cipher| cipher.key() == key).cloned().ok_or(Error::UnknownKey)?;
        let others = ciphers.iter().filter(|cipher| cipher.key() != key).cloned();
        let reordered = [primary].into_iter().chain(others).collect();
        *ciphers = reordered;
        Ok(())
    }

    /// Removes a key other than the primary. Does nothing if it is not installed.
    pub fn remove(&self, key: &[u8]) -> Result<(), Error> {
        let mut ciphers = self.ciphers.write();
        if ciphers[0].key() == key {
            return Err(Error::PrimaryKey);
        }
        let remaining = ciphers.iter().filter(|cipher| cipher.key() != key).cloned().collect();
        *ciphers = remaining;
        Ok(())
    }

    /// Reads a keyring file: a JSON array of base64 keys, the primary one first.
    pub fn load(path: &Path) -> Result<Self, Error> {
        Keyring::from_base64(&file::read(path)?)
            .map_err(|error| Error::Malformed(format!("keyring file {}: {error}", path.display())))
    }

    /// Atomically writes the keyring file, with two-space indentation and mode 0600.
    pub fn save(&self, path: &Path) -> Result<(), Error> {
        file::write(path, &self.base64())
    }
}

impl fmt::Debug for Keyring {
    /// Prints only the number of keys.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Keyring({} keys)", self.ciphers().len())
    }
}

/// Decodes a base64 key and checks its size.
pub fn decode_key(text: &str) -> Result<Vec<u8>, Error> {
    let key = STANDARD.decode(text.trim()).map_err(|error| Error::Malformed(format!("key is not base64: {error}")))?;
    if matches!(key.len(), 16 | 24 | 32) { Ok(key) } else { Err(Error::KeySize) }
}

/// Encodes a key as base64.
pub fn encode_key(key: &[u8]) -> String {
    STANDARD.encode(key)
}
