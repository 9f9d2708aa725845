//! Sizes on the command line: a number of bytes, or a number with a binary unit as in `64K`, `16MiB` or `1G`.
//!
//! `parse-size` would guess where this refuses: it reads `1MB` as `1MiB`, `0.4` as 0 and `1 2` as 12.

use std::ops::RangeInclusive;

/// Reads a size that lies within `bounds`.
pub fn within(text: &str, bounds: RangeInclusive<u64>) -> Result<u64, String> {
    let bytes = any(text)?;
    if bounds.contains(&bytes) {
        Ok(bytes)
    } else {
        Err(format!(
            "it must be {} to {} bytes; K, M and G multiply by powers of 1024",
            bounds.start(),
            bounds.end()
        ))
    }
}

pub fn any(text: &str) -> Result<u64, &'static str> {
    read(text).ok_or("it must be a whole number of bytes such as 128, 4K, 1M or 1G")
}

fn read(text: &str) -> Option<u64> {
    let (number, unit) = text.split_at(text.find(char::is_alphabetic).unwrap_or(text.len()));
    let unit = match unit.trim().to_ascii_lowercase().as_str() {
        "" | "b" => 1,
        "k" | "kib" => 1 << 10,
        "m" | "mib" => 1 << 20,
        "g" | "gib" => 1 << 30,
        _ => return None,
    };
    number.trim().parse::<u64>().ok()?.checked_mul(unit)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_size_may_have_a_binary_unit() {
        for (text, bytes) in
            [("0", 0), ("+7", 7), ("9B", 9), ("64K", 65_536), (" 2 MiB\r", 2 << 20), ("8g", 8 << 30)]
        {
            assert_eq!(any(text), Ok(bytes), "{text}");
        }
        for bad in ["", "K", "-1", "1.5M", "1KB", "1µ", "1K1", "99999999999999G"] {
            assert!(any(bad).is_err(), "{bad}");
        }
        assert_eq!(within("1K", 1..=1_024), Ok(1_024));
        assert!(within("1025", 1..=1_024).is_err());
    }
}
