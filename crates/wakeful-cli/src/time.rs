//! Durations on the command line: `250ms`, `1.5s`, `1m30s`, `2h`, or a bare number in the unit of its flag.
//!
//! `humantime` would refuse `.5s` and `0.333h`, and read `1M` as a month.

use std::time::Duration;

const MILLISECOND: Duration = Duration::from_millis(1);
const SECOND: Duration = Duration::from_secs(1);
const FORM: &str = "it must be a number, and may have one of the units ms, s, m, h and d, as in 1.5s";

/// Reads a text in which each number has its unit.
fn with_units(text: &str) -> Option<Duration> {
    let (mut rest, mut sum) = (text.trim(), Duration::ZERO);
    loop {
        let (number, after) = rest.split_at(rest.find(char::is_alphabetic)?);
        let (unit, after) =
            after.split_at(after.find(|char: char| !char.is_alphabetic()).unwrap_or(after.len()));
        let seconds = match unit {
            "ms" => 0.001,
            "s" | "sec" => 1.0,
            "m" | "min" => 60.0,
            "h" => 3_600.0,
            "d" => 86_400.0,
            _ => return None,
        };
        sum =
            sum.checked_add(Duration::try_from_secs_f64(number.trim().parse::<f64>().ok()? * seconds).ok()?)?;
        rest = after;
        if rest.is_empty() {
            return Some(sum);
        }
    }
}

/// Reads a number of seconds that may have a fraction or units.
pub fn fractional_seconds(text: &str) -> Option<f64> {
    let bare = text.trim().strip_suffix('s').unwrap_or(text).trim().parse().ok();
    bare.or_else(|| Some(with_units(text)?.as_secs_f64()))
}

fn read(text: &str, unit: fn(u64) -> Duration) -> Result<Duration, &'static str> {
    let text = text.trim();
    let fraction = || Duration::try_from_secs_f64(text.parse::<f64>().ok()? * unit(1).as_secs_f64()).ok();
    text.parse().ok().map(unit).or_else(fraction).or_else(|| with_units(text)).ok_or(FORM)
}

pub fn any_millis(text: &str) -> Result<Duration, &'static str> {
    read(text, Duration::from_millis)
}

pub fn any_seconds(text: &str) -> Result<Duration, &'static str> {
    read(text, Duration::from_secs)
}

pub fn millis(text: &str) -> Result<Duration, String> {
    bounded(any_millis(text)?, MILLISECOND, MILLISECOND)
}

pub fn seconds(text: &str) -> Result<Duration, String> {
    bounded(any_seconds(text)?, MILLISECOND, SECOND)
}

pub fn seconds_or_zero(text: &str) -> Result<Duration, String> {
    bounded(any_seconds(text)?, Duration::ZERO, SECOND)
}

/// The upper bound keeps every sum of times from overflowing.
fn bounded(time: Duration, least: Duration, unit: Duration) -> Result<Duration, String> {
    let most = unit * u32::MAX;
    (least..=most)
        .contains(&time)
        .then_some(time)
        .ok_or_else(|| format!("it is not in {}..={} ms", least.as_millis(), most.as_millis()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_unit_means_the_same_for_every_flag_and_a_bare_number_has_the_unit_of_its_flag() {
        for (text, expected) in [
            ("250ms", 250),
            ("1.5s", 1_500),
            (".5s", 500),
            ("5 s", 5_000),
            ("1m30s", 90_000),
            ("2min", 120_000),
            ("1h", 3_600_000),
        ] {
            let expected = Duration::from_millis(expected);
            assert_eq!((millis(text), seconds(text)), (Ok(expected), Ok(expected)), "{text}");
            assert_eq!(fractional_seconds(text), Some(expected.as_secs_f64()));
        }
        assert_eq!((millis("5"), seconds("5")), (Ok(5 * MILLISECOND), Ok(5 * SECOND)));
        assert_eq!((millis(" 5000 \r"), seconds("0.3")), (Ok(5 * SECOND), Ok(300 * MILLISECOND)));
        assert_eq!(
            (millis("1.5"), fractional_seconds(" 2\r")),
            (Ok(Duration::from_micros(1_500)), Some(2.0))
        );
        for bad in [
            "",
            "s",
            "0",
            "0s",
            "-1s",
            "1m30",
            "5x",
            "NaN",
            "1,5s",
            "infs",
            "50d",
            "99999999999999999999h",
            "5µs",
        ] {
            assert!(millis(bad).is_err(), "{bad}");
        }
    }
}
