//! Prints tables in Markdown. `benches/run` copies each to the marker of the same name in PERF.md.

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

/// Formats a measurement with about three significant digits, and more if it is large.
pub fn figure(value: f64) -> String {
    match value {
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

pub fn percentile(values: &[f64], percent: usize) -> f64 {
    let mut sorted = values.to_vec();
    sorted.sort_by(f64::total_cmp);
    sorted[(sorted.len() * percent / 100).min(sorted.len() - 1)]
}

pub fn median(values: &[f64]) -> f64 {
    percentile(values, 50)
}
