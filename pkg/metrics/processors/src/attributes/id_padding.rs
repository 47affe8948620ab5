//! Converts trace and span ids, which can arrive with any length, to fixed length.

/// Returns an id of fixed length. Shorter ids are padded with zeros on the left, so that trace ids in
/// exemplars always have 32 hexadecimal digits. Longer ids lose their leading bytes.
pub fn padded<const N: usize>(id: &[u8]) -> [u8; N] {
    if let Ok(id) = id.try_into() {
        return id;
    }
    let mut padded = [0; N];
    for (place, byte) in padded.iter_mut().rev().zip(id.iter().rev()) {
        *place = *byte;
    }
    padded
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn short_id_is_padded_on_the_left() {
        let padded = padded::<16>;
        assert_eq!(padded(&[7, 8])[14..], [7, 8]);
        assert_eq!(padded(&[7, 8])[..14], [0; 14]);
        assert_eq!(padded(&[9; 16]), [9; 16]);
        assert_eq!(padded(&[]), [0; 16]);
    }
}
