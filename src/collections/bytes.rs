//! A comparison for the short byte strings that fast paths check for each record: heads and topics.

/// Returns `one == other`. Two or three overlapping loads cover 4 to 48 bytes, which costs less than a call of `memcmp`.
#[inline(always)]
pub(crate) fn are_equal(one: &[u8], other: &[u8]) -> bool {
    one.len() == other.len()
        && match one.len() {
            8..=16 => ends::<8>(one) == ends(other),
            17..=48 => ends::<16>(one) == ends(other) && middle(one) == middle(other),
            4..8 => ends::<4>(one) == ends(other),
            // With AVX-512, `memcmp` is very slow on the dangling pointer of an empty string.
            0 => true,
            _ => one == other,
        }
}

/// Returns `bytes.starts_with(prefix)`.
#[inline(always)]
pub(crate) fn starts_with(bytes: &[u8], prefix: &[u8]) -> bool {
    bytes.get(..prefix.len()).is_some_and(|front| are_equal(front, prefix))
}

#[inline]
fn ends<const N: usize>(bytes: &[u8]) -> ([u8; N], [u8; N]) {
    (bytes.first_chunk().copied().unwrap_or([0; N]), bytes.last_chunk().copied().unwrap_or([0; N]))
}

#[inline]
fn middle(bytes: &[u8]) -> Option<&[u8; 16]> {
    bytes[bytes.len().saturating_sub(16) / 2..].first_chunk()
}

#[cfg(test)]
mod tests {
    use super::are_equal;

    #[test]
    fn each_byte_and_the_length_count() {
        for length in 0..70 {
            let one = vec![7; length];
            assert!(are_equal(&one, &one.clone()) && !are_equal(&one, &vec![7; length + 1]));
            for at in 0..length {
                let mut other = one.clone();
                other[at] = 8;
                assert!(!are_equal(&one, &other), "byte {at} of {length}");
            }
        }
    }
}
