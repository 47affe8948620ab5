//! Chooses allocation sizes for long-lived tables, so that they do not keep memory of short-lived
//! allocations resident.

/// The largest block that does not need padding.
const MIN_PADDED_BYTES: usize = 64 << 10;

/// The largest block that mimalloc places next to others. Source: mimalloc 3.3,
/// `MI_LARGE_MAX_OBJ_SIZE`.
const MAX_SHARED_PAGE_BYTES: usize = 512 << 10;

/// Returns the capacity to allocate for a long-lived vector with `wanted` elements.
///
/// mimalloc places blocks of up to 512 KiB side by side in pages of 4 MiB, together with
/// short-lived blocks of requests. A page stays resident while a single block in it is in use: a
/// table of 192 KiB has kept 3.3 MB resident. So a table that would get such a block allocates more
/// than 512 KiB instead. The part that it does not write to is not resident. See
/// docs/internals/adr/0010-mimalloc.md.
pub(crate) fn padded_capacity<T>(wanted: usize) -> usize {
    let size = size_of::<T>().max(1);
    let shares_pages = MIN_PADDED_BYTES..=MAX_SHARED_PAGE_BYTES;
    if shares_pages.contains(&wanted.saturating_mul(size)) {
        MAX_SHARED_PAGE_BYTES / size + 1
    } else {
        wanted
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn long_lived_tables_do_not_share_pages_with_requests() {
        for (name, wanted, want) in [
            ("none", 0, 0),
            ("short", 2_730, 2_730),
            ("longer", 2_731, 21_846),
            ("longest with neighbours", 21_845, 21_846),
            ("alone", 21_846, 21_846),
            ("long", 1 << 20, 1 << 20),
        ] {
            assert_eq!(padded_capacity::<[u64; 3]>(wanted), want, "{name}");
        }
        assert_eq!(padded_capacity::<()>(usize::MAX), usize::MAX);
    }
}
