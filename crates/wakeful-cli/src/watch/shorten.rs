//! Fits names into a column, so that different names stay different.

use std::collections::{BTreeMap, BTreeSet};

use unicode_width::{UnicodeWidthChar, UnicodeWidthStr};

/// The short forms of the names that are too wide.
pub struct Shortened<'a>(BTreeMap<&'a str, String>);

impl<'a> Shortened<'a> {
    pub fn new(names: impl Iterator<Item = &'a str>, width: u16) -> Self {
        let (names, width) = (Vec::from_iter(names.collect::<BTreeSet<_>>()), usize::from(width));
        let (mut short, mut alike) = (BTreeMap::new(), BTreeMap::new());
        for (index, name) in names.iter().enumerate().filter(|(_, name)| name.width() > width) {
            // In sorted order, the names that share the longest beginning with this one are its neighbours.
            let neighbours = [index.wrapping_sub(1), index + 1].into_iter().filter_map(|at| names.get(at));
            let shared = neighbours.map(|other| shared_bytes(name, other)).max().unwrap_or(0);
            let mut text = around(name, shared, width);
            let count = alike.entry(text.clone()).and_modify(|count| *count += 1).or_insert(1);
            if *count > 1 {
                let mark = format!("~{}", short.len() + 1);
                text = format!("{}{mark}", head(&text, width.saturating_sub(mark.len())));
            }
            short.insert(*name, text);
        }
        Self(short)
    }

    pub fn of(&self, name: &str) -> String {
        self.0.get(name).map_or(name, String::as_str).to_owned()
    }
}

fn shared_bytes(one: &str, other: &str) -> usize {
    one.chars()
        .zip(other.chars())
        .take_while(|(one, other)| one == other)
        .map(|(one, _)| one.len_utf8())
        .sum()
}

/// Shows the beginning of a name, and the place `at` with what surrounds it.
fn around(name: &str, at: usize, width: usize) -> String {
    if name[..at].width() + 3 <= width {
        return cut(name, width);
    }
    let first = head(name, width / 3);
    let left = width.saturating_sub(first.width() + 1);
    let from = (at - tail(&name[..at], left / 3).len()).min(name.len() - tail(name, left).len());
    format!("{first}…{}", cut(&name[from..], left))
}

fn cut(text: &str, width: usize) -> String {
    if text.width() <= width {
        text.to_owned()
    } else {
        format!("{}…", head(text, width.saturating_sub(1)))
    }
}

fn head(text: &str, width: usize) -> &str {
    &text[..bytes_within(text.chars(), width)]
}

fn tail(text: &str, width: usize) -> &str {
    &text[text.len() - bytes_within(text.chars().rev(), width)..]
}

fn bytes_within(chars: impl Iterator<Item = char>, width: usize) -> usize {
    let mut used = 0;
    let fits = |char: &char| {
        used += char.width().unwrap_or(0);
        used <= width
    };
    chars.take_while(fits).map(char::len_utf8).sum()
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn a_short_form_shows_where_a_name_differs() {
        let names = ["gateway-europe-west-7f9c-a of orders", "gateway-europe-west-7f9c-b of orders", "short"];
        let short = Shortened::new(names.into_iter(), 21);
        assert_eq!(
            names.map(|name| short.of(name)),
            ["gateway…f9c-a of ord…", "gateway…f9c-b of ord…", "short"]
        );
    }

    proptest! {
        #[test]
        fn different_names_fit_and_stay_different(
            names in prop::collection::btree_set("(aaaaaaaaaaaa[ab語é]){0,4}", 0..40), width in 8..40_u16,
        ) {
            let short = Shortened::new(names.iter().map(String::as_str), width);
            let shown: BTreeSet<String> = names.iter().map(|name| short.of(name)).collect();
            prop_assert_eq!(shown.len(), names.len());
            prop_assert!(shown.iter().all(|name| name.width() <= width.into()), "{:?}", shown);
        }
    }
}
