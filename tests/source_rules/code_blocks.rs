//! Checks that rustdoc compiles each Rust block of the Markdown pages.

use std::path::{Path, PathBuf};

use crate::api_docs::manual;
use crate::links::{files_below, normalised, read};
use crate::root;

#[test]
fn every_page_with_rust_code_is_a_doc_test() {
    let files = files_below(root());
    let libraries = files.iter().filter(|file| file.ends_with("src/lib.rs"));
    let mut included: Vec<PathBuf> = libraries.flat_map(|library| included_pages(library)).collect();
    included.extend(manual().into_iter().filter(|page| page.is_tested).map(|page| page.path));
    let pages = pages_with_rust();
    assert!(pages.contains(&root().join("README.md")));
    let left_out: Vec<_> = pages.iter().filter(|page| !included.contains(page)).collect();
    assert!(left_out.is_empty(), "add these to src/manual.rs: {left_out:#?}");
}

#[test]
fn no_rust_block_of_a_page_is_ignored() {
    let has_ignored = |page: &PathBuf| rust_fences(&read(page)).any(|tags| tags.contains("ignore"));
    let pages: Vec<_> = pages_with_rust().into_iter().filter(has_ignored).collect();
    assert!(pages.is_empty(), "use `no_run` for a block that must not run: {pages:#?}");
}

fn pages_with_rust() -> Vec<PathBuf> {
    let is_page = |file: &Path| file.extension().is_some_and(|extension| extension == "md");
    let has_rust = |file: &PathBuf| is_page(file) && rust_fences(&read(file)).next().is_some();
    files_below(root()).into_iter().filter(has_rust).collect()
}

/// Returns the tags of each block that GitHub shows as Rust.
fn rust_fences(page: &str) -> impl Iterator<Item = &str> {
    let fences = page.lines().filter_map(|line| line.trim_start().strip_prefix("```"));
    fences.filter(|tags| tags.split([',', ' ']).any(|tag| ["rust", "rs"].contains(&tag)))
}

/// Returns the pages that the root file of a library includes as documentation.
fn included_pages(library: &Path) -> Vec<PathBuf> {
    let page_of = |line: &str| {
        let path = line.trim().strip_prefix("#[doc = include_str!(\"")?.strip_suffix("\")]")?;
        Some(normalised(&library.with_file_name(path)))
    };
    read(library).lines().filter_map(page_of).collect()
}
