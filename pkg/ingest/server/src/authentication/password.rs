//! Hashes tokens and passwords, and verifies passwords at a bounded cost.
//!
//! A password is hashed with Argon2, which is slow on purpose. So passwords are verified one at a
//! time, and a correct one only once.

use std::fmt::Write as _;
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use argon2::password_hash::{PasswordHasher as _, PasswordVerifier as _, SaltString};
use argon2::{Argon2, Params, PasswordHash};
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use ring_crypto::rand::SecureRandom as _;
use ring_crypto::{hmac, rand};
use settings::Secret;
use tokio::sync::Semaphore;
use tokio::task::spawn_blocking;

use super::error::AccessError;
use super::permissions::Permissions;

/// The SHA-256 digest of a token.
pub(crate) type Digest = [u8; 32];

/// The prefix of a token hash in settings.
const SHA256: &str = "sha256:";

/// The most memory that the verification of a password may take, in KiB.
const MAX_MEMORY_KIB: u32 = 256 << 10;

/// The number of passwords that may wait for verification. Further ones are rejected as busy.
pub(super) const MAX_WAITING: usize = 64;

/// The pause after a wrong password, as a multiple of the time that its verification took. So wrong
/// passwords use at most a tenth of a CPU.
const PAUSE_FACTOR: u32 = 9;

/// The length of the salt of a password hash, in bytes:
/// <https://www.rfc-editor.org/rfc/rfc9106#section-3.1>.
const SALT_BYTES: usize = 16;

/// A hash or token cannot be created.
#[derive(Debug, thiserror::Error)]
pub enum HashError {
    /// The system has no random numbers.
    #[error("the system has no random numbers")]
    Random,
    /// Argon2 rejects the password, because it is longer than 4 GiB.
    #[error("the password cannot be hashed: {0}")]
    Password(argon2::password_hash::Error),
}

/// Returns the hash of a token, for `bearer_hash`.
pub fn hash_token(token: &str) -> String {
    let mut hash = String::from(SHA256);
    for byte in digest(token) {
        // Writing to a string does not fail.
        let _ = write!(hash, "{byte:02x}");
    }
    hash
}

/// Creates a token of 256 random bits, with 43 characters.
///
/// # Errors
///
/// [`HashError::Random`].
pub fn new_token() -> Result<String, HashError> {
    let mut bits = [0; 32];
    let filled = rand::SystemRandom::new().fill(&mut bits);
    filled.map_err(|_| HashError::Random)?;
    Ok(URL_SAFE_NO_PAD.encode(bits))
}

/// Returns the hash of a password, for `password_hash`: Argon2id with 19 MiB, two passes and a
/// random salt.
///
/// # Errors
///
/// [`HashError`].
pub fn hash_password(password: &str) -> Result<String, HashError> {
    let mut salt = [0; SALT_BYTES];
    let filled = rand::SystemRandom::new().fill(&mut salt);
    filled.map_err(|_| HashError::Random)?;
    let salt = SaltString::encode_b64(&salt).map_err(HashError::Password)?;
    let hash = Argon2::default().hash_password(password.as_bytes(), &salt);
    Ok(hash.map_err(HashError::Password)?.to_string())
}

/// Returns the SHA-256 digest of a token.
pub(crate) fn digest(token: impl AsRef<[u8]>) -> Digest {
    let digest = ring_crypto::digest::digest(&ring_crypto::digest::SHA256, token.as_ref());
    let mut bytes = Digest::default();
    bytes.copy_from_slice(digest.as_ref());
    bytes
}

/// Parses a token hash of the settings; `None` if it is invalid.
pub(super) fn token_digest(hash: &Secret) -> Option<Digest> {
    let digits = hash.expose().strip_prefix(SHA256)?.as_bytes();
    let mut digest = Digest::default();
    if digits.len() != 2 * digest.len() {
        return None;
    }
    for (byte, pair) in digest.iter_mut().zip(digits.chunks(2)) {
        for digit in pair {
            *byte = *byte << 4 | char::from(*digit).to_digit(16)? as u8;
        }
    }
    Some(digest)
}

/// Whether a text is a supported password hash.
pub(super) fn is_password_hash(hash: &Secret) -> bool {
    PasswordHash::new(hash.expose()).is_ok_and(|hash| {
        let is_argon2 = argon2::Algorithm::try_from(hash.algorithm).is_ok();
        let memory = Params::try_from(&hash).map(|params| params.m_cost());
        is_argon2 && hash.hash.is_some() && memory.is_ok_and(|kib| kib <= MAX_MEMORY_KIB)
    })
}

/// The stored hash of a password, and a fast way to recognize the password after it was verified
/// once.
#[derive(Debug)]
pub(super) struct KnownPassword {
    hash: Secret,
    permissions: Arc<Permissions>,
    /// An HMAC of the verified password, with the key of the [`PasswordVerifier`]. It cannot be
    /// checked without that key.
    verified: OnceLock<hmac::Tag>,
}

impl KnownPassword {
    pub(super) fn new(hash: Secret, permissions: Arc<Permissions>) -> Self {
        Self {
            hash,
            permissions,
            verified: OnceLock::new(),
        }
    }

    pub(super) fn permissions(&self) -> Arc<Permissions> {
        Arc::clone(&self.permissions)
    }

    /// Copies the result of an earlier verification, if the hash has not changed.
    pub(super) fn remember_from(&self, earlier: &Self) {
        if let (true, Some(verified)) = (self.hash == earlier.hash, earlier.verified.get()) {
            let _ = self.verified.set(*verified);
        }
    }

    fn verify(&self, given: &str) -> bool {
        PasswordHash::new(self.hash.expose()).is_ok_and(|hash| {
            let verified = Argon2::default().verify_password(given.as_bytes(), &hash);
            verified.is_ok()
        })
    }
}

/// Verifies passwords one at a time.
///
/// After the first verification, a password is recognized by its HMAC, which is fast. Only unknown
/// and wrong passwords have to wait for each other.
pub(super) struct PasswordVerifier {
    key: hmac::Key,
    /// Held while a password waits for verification or is verified.
    waiting: Arc<Semaphore>,
    /// Held by the password that is being verified.
    running: Arc<Semaphore>,
}

impl PasswordVerifier {
    pub(super) fn new() -> Self {
        let mut key = [0; 32];
        // If the system has no random numbers, TLS does not start either. A key of zeros would only
        // help an attacker who can read the memory of the process.
        let _ = rand::SystemRandom::new().fill(&mut key);
        Self {
            key: hmac::Key::new(hmac::HMAC_SHA256, &key),
            waiting: Arc::new(Semaphore::new(MAX_WAITING)),
            running: Arc::new(Semaphore::new(1)),
        }
    }

    /// Returns whether a password is correct.
    ///
    /// If the future is dropped, a verification that has begun still runs to its end, and delays
    /// the next ones.
    ///
    /// # Errors
    ///
    /// [`AccessError::Busy`] if too many passwords are waiting.
    pub(super) async fn verify(
        &self,
        known: &Arc<KnownPassword>,
        given: String,
    ) -> Result<bool, AccessError> {
        if self.has_verified(known, &given) {
            return Ok(true);
        }
        let waiting = self.waiting.clone().try_acquire_owned();
        let waiting = waiting.map_err(|_| AccessError::Busy)?;
        let running = self.running.clone().acquire_owned().await;
        let running = running.map_err(|_| AccessError::Busy)?;
        // Another request may have verified the same password in the meantime.
        if self.has_verified(known, &given) {
            return Ok(true);
        }
        let (known, key) = (Arc::clone(known), self.key.clone());
        let verified = spawn_blocking(move || {
            // The thread owns the permits, so a client that disconnects cannot start a second
            // verification early.
            let _held = (waiting, running);
            let started = Instant::now();
            let is_right = known.verify(&given);
            if is_right {
                let tag = hmac::sign(&key, given.as_bytes());
                let _ = known.verified.set(tag);
            } else {
                // The permits are held during the pause, which delays all further unknown
                // passwords.
                std::thread::sleep(pause(started.elapsed()));
            }
            is_right
        });
        verified.await.map_err(|_| AccessError::Busy)
    }

    /// Prevents verifications until the returned permit is dropped.
    #[cfg(test)]
    pub(super) async fn block(&self) -> tokio::sync::OwnedSemaphorePermit {
        self.running.clone().acquire_owned().await.unwrap()
    }

    fn has_verified(&self, known: &KnownPassword, given: &str) -> bool {
        known.verified.get().is_some_and(|tag| {
            // Compares in constant time.
            hmac::verify(&self.key, given.as_bytes(), tag.as_ref()).is_ok()
        })
    }
}

fn pause(took: Duration) -> Duration {
    took.saturating_mul(PAUSE_FACTOR)
}

impl std::fmt::Debug for PasswordVerifier {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("PasswordVerifier").finish_non_exhaustive()
    }
}
