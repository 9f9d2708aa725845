//! Checks what rustdoc does not: the front page's map of items, the notes about features, and the embedded manual.

use std::path::PathBuf;

use crate::links::{anchors, files_below, links, normalised, read};
use crate::{document, root};

#[test]
fn the_front_page_maps_every_public_item() {
    let sample = "pub use a::B;\nuse c::D;\npub use e::f::{\n    G, h,\n};";
    assert_eq!(exports(sample), ["B", "G", "h"]);

    let library = document("src/lib.rs");
    let (_, map) = library.split_once("# All items, by task").expect("the front page has a map");
    let rows: String = map.lines().filter(|line| line.starts_with("//! |")).collect();
    let rows = rows.replace("()", "");
    let mut missing = exports(&library);
    missing.retain(|name| !rows.contains(&format!("[`{name}`]")));
    assert!(missing.is_empty(), "add these to the map in src/lib.rs: {missing:?}");
}

#[test]
fn a_public_method_behind_a_feature_says_so() {
    for file in files_below(&root().join("src")) {
        for item in read(&file).split("\n\n") {
            let is_gated = item.contains("#[cfg(feature = ") && item.contains(" pub fn ");
            assert!(!is_gated || item.contains("Needs the feature"), "{}:\n{item}", file.display());
        }
    }
}

#[test]
fn the_api_docs_have_every_page_and_picture_of_the_manual() {
    let manual = manual();
    for file in files_below(&root().join("docs")) {
        let name = file.file_name().expect("a file has a name").to_string_lossy().to_lowercase();
        if let Some(module) = name.strip_suffix(".md").filter(|module| *module != "readme") {
            let is_included = manual.iter().any(|page| page.module == module && page.path == file);
            assert!(is_included, "add the page `{module}` to src/manual.rs");
        }
    }
    for page in &manual {
        for link in links(&read(&page.path)) {
            let target = normalised(&page.path.with_file_name(&link));
            let is_picture = target.extension().is_some_and(|extension| extension == "svg");
            assert!(
                !is_picture || page.pictures.contains(&target),
                "add {link} to `{}` in src/manual.rs",
                page.module
            );
        }
    }
}

#[test]
fn every_heading_that_the_api_docs_link_to_exists() {
    let manual = manual();
    for file in files_below(&root().join("src")) {
        for rest in read(&file).split("manual::").skip(1) {
            let link = rest.split([')', '\n']).next().unwrap_or_default();
            let Some((module, anchor)) = link.split_once('#') else { continue };
            let page = manual.iter().find(|page| page.module == module);
            let exists = page.is_some_and(|page| anchors(&read(&page.path)).iter().any(|it| it == anchor));
            assert!(exists, "{}: manual::{link} leads to nothing", file.display());
        }
    }
}

/// Returns the names that the `pub use` items of `library` export.
fn exports(library: &str) -> Vec<&str> {
    let items = library.split("pub use ").skip(1).filter_map(|rest| rest.split(';').next());
    let paths = items.flat_map(|item| item.split([',', '{', '}']));
    paths.filter_map(|path| path.trim().rsplit([':', ' ']).next()).filter(|name| !name.is_empty()).collect()
}

/// One `page!` of `src/manual.rs`.
pub struct Page {
    module: String,
    pub path: PathBuf,
    pictures: Vec<PathBuf>,
    /// Whether its Rust blocks are doc tests of this crate.
    pub is_tested: bool,
}

/// Returns the pages that `src/manual.rs` includes as modules.
pub fn manual() -> Vec<Page> {
    let page_of = |item: &str| {
        let (attributes, arguments) = item.split_once("\npage!(")?;
        let module = arguments.split(',').next()?.rsplit([' ', '#']).next()?.to_owned();
        let quoted = arguments.split('"').skip(1).step_by(2);
        let mut paths = quoted.map(|path| normalised(&root().join("src").join(path)));
        let is_tested = !attributes.contains("not(doctest)");
        Some(Page { module, path: paths.next()?, pictures: paths.collect(), is_tested })
    };
    document("src/manual.rs").split(';').filter_map(page_of).collect()
}
