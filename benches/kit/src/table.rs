//! Prints tables in Markdown. `benches/run` copies each to the marker of the same name in the manual.

use crate::options::is_chosen;

/// Prints the head of a table and runs `rows`, unless `--tables` leaves it out.
pub fn table(name: &str, columns: &[&str], rows: impl FnOnce()) {
    if is_chosen("--tables", name) {
        println!("<!-- table {name} -->\n| {} |", columns.join(" | "));
        println!("|---|{}", "---:|".repeat(columns.len() - 1));
        rows();
        println!("<!-- end -->\n");
    }
}

pub fn row(label: &str, cells: impl IntoIterator<Item = String>) {
    println!("| {label} | {} |", Vec::from_iter(cells).join(" | "));
}

/// Formats a measurement with two or three significant digits, and more if it is large. Only zero shows as zero.
pub fn figure(value: f64) -> String {
    match value {
        0.0 => "0".into(),
        ..0.001 => format!("{value:.1e}"),
        ..0.01 => format!("{value:.4}"),
        ..0.1 => format!("{value:.3}"),
        ..10.0 => format!("{value:.2}"),
        ..100.0 => format!("{value:.1}"),
        _ => whole(value.round() as i64),
    }
}

/// Formats a count with commas.
pub fn whole(count: impl TryInto<u64>) -> String {
    match count.try_into().ok().expect("a count is not negative") {
        count @ ..1_000 => count.to_string(),
        count => format!("{},{:03}", whole(count / 1_000), count % 1_000),
    }
}

fn sorted(values: &[f64]) -> Vec<f64> {
    let mut sorted = values.to_vec();
    sorted.sort_by(f64::total_cmp);
    sorted
}

pub fn percentile(values: &[f64], percent: usize) -> f64 {
    let sorted = sorted(values);
    sorted[(sorted.len() * percent / 100).min(sorted.len() - 1)]
}

/// Of an even number of values, returns the mean of the two in the middle.
pub fn median(values: &[f64]) -> f64 {
    let sorted = sorted(values);
    f64::midpoint(sorted[(sorted.len() - 1) / 2], sorted[sorted.len() / 2])
}

/// Formats the median and the range of the ratios within each round.
pub fn ratios(ours: &[f64], theirs: &[f64]) -> String {
    assert_eq!(ours.len(), theirs.len(), "the columns are not from the same rounds");
    let ratios: Vec<f64> = ours.iter().zip(theirs).map(|(ours, theirs)| ours / theirs).collect();
    let [low, high] = [0, 100].map(|percent| figure(percentile(&ratios, percent)));
    format!("{} ({low} to {high})", figure(median(&ratios)))
}

/// Measures every column once in each round. Each round starts with another one.
pub fn alternate<const N: usize>(rounds: usize, mut measure: impl FnMut(usize) -> f64) -> [Vec<f64>; N] {
    let mut values = [const { Vec::new() }; N];
    for step in (0..rounds).flat_map(|round| round..round + N) {
        values[step % N].push(measure(step % N));
    }
    values
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_median_favours_neither_of_the_two_values_in_the_middle() {
        assert_eq!(figure(median(&[9.0, 1.0, 4.0, 2.0])), "3.00");
        assert_eq!(figure(median(&[9.0, 1.0, 4.0])), "4.00");
        assert_eq!(figure(median(&[9.0])), "9.00");
    }

    #[test]
    fn ratios_are_taken_within_each_round() {
        assert_eq!(ratios(&[1.0, 8.0], &[2.0, 4.0]), "1.25 (0.50 to 2.00)");
    }
}
