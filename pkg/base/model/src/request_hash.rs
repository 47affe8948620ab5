//! The hash by which distributors and generators recognize a request that is sent again.

use twox_hash::XxHash3_128;

/// Returns the XXH3 hash of a whole request.
///
/// Unlike `xxhash-rust`, this crate finds out at run time whether the processor has AVX2, which is
/// faster for long input.
pub fn hash_request(request: &[u8], seed: u64) -> u128 {
    XxHash3_128::oneshot_with_seed(seed, request)
}

#[cfg(test)]
mod tests {
    use xxhash_rust::xxh3::xxh3_128_with_seed;

    use super::*;

    /// Generators of different versions exchange these hashes.
    #[test]
    fn hash_is_xxh3_at_every_length() {
        let bytes: Vec<_> = (0..3_000_u32).map(|n| (n * n % 251) as u8).collect();
        for request in (0..bytes.len()).map(|length| &bytes[..length]) {
            assert_eq!(hash_request(request, 7), xxh3_128_with_seed(request, 7));
        }
    }
}
