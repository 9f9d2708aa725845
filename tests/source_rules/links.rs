//! Checks the relative links of the Markdown pages, in the repository and in each published package.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Component, Path, PathBuf};
use std::process::Command;

use crate::root;

#[test]
fn every_relative_link_and_anchor_resolves() {
    let files = files_below(root());
    assert!(files.contains(&root().join("README.md")));
    let broken = broken_links(&files);
    assert!(broken.is_empty(), "these links lead to nothing: {broken:#?}");
}

#[test]
fn a_packaged_page_links_only_to_files_of_its_package() {
    let manifests = files_below(root()).into_iter().filter(|file| file.ends_with("Cargo.toml"));
    let published = manifests.filter(|manifest| !read(manifest).contains("publish = false"));
    let broken: Vec<_> = published.flat_map(|manifest| broken_links(&packaged(&manifest))).collect();
    assert!(broken.is_empty(), "these links lead to nothing in their package: {broken:#?}");
}

#[test]
fn links_and_headings_count_only_outside_code() {
    let page = "# The `wakeful` set-up?\n[`a`](a.md#b) `f[0](x)` ![c](c.svg \"C\") [d](https://d.example)\n\
                ```sh\n# [e](e.md)\n```\n## Ends\n## Ends\n[f]: f.md\n";
    assert_eq!(links(page), ["a.md#b", "c.svg", "f.md"]);
    assert_eq!(anchors(page), ["the-wakeful-set-up", "ends", "ends-1"]);
}

/// Returns the links in the pages among `files` that lead to none of these files, or to no heading there.
fn broken_links(files: &BTreeSet<PathBuf>) -> Vec<String> {
    let is_page = |file: &Path| file.extension().is_some_and(|extension| extension == "md");
    let mut broken = Vec::new();
    for page in files.iter().filter(|file| is_page(file)) {
        for link in links(&read(page)) {
            let (path, anchor) = link.split_once('#').unwrap_or((&link, ""));
            let target = if path.is_empty() { page.clone() } else { normalised(&page.with_file_name(path)) };
            // The target may be a folder, whose files follow it in the set.
            let exists = files.range(target.clone()..).next().is_some_and(|file| file.starts_with(&target));
            let needs_heading = is_page(&target) && !anchor.is_empty();
            if !exists || needs_heading && !anchors(&read(&target)).iter().any(|it| it == anchor) {
                broken.push(format!("{}: {link}", page.strip_prefix(root()).unwrap_or(page).display()));
            }
        }
    }
    broken
}

/// Returns the relative targets of inline links, images and link definitions.
pub fn links(page: &str) -> Vec<String> {
    let text: String = prose(page).collect::<Vec<_>>().join("\n").split('`').step_by(2).collect();
    let inline = text.split("](").skip(1);
    let defined = text.lines().filter_map(|line| Some(line.strip_prefix('[')?.split_once("]: ")?.1));
    let targets = inline.chain(defined).filter_map(|rest| rest.split([')', ' ']).next());
    targets.filter(|target| !target.contains(':')).map(str::to_owned).collect()
}

/// Returns the anchors of the headings, as GitHub makes them.
pub fn anchors(page: &str) -> Vec<String> {
    let mut anchors = Vec::new();
    for heading in prose(page).filter(|line| line.starts_with('#')) {
        let mut plain = heading.trim_start_matches('#').trim().to_lowercase().replace(' ', "-");
        plain.retain(|it| it.is_alphanumeric() || "-_".contains(it));
        let (mut anchor, mut repeats) = (plain.clone(), 0);
        while anchors.contains(&anchor) {
            repeats += 1;
            anchor = format!("{plain}-{repeats}");
        }
        anchors.push(anchor);
    }
    anchors
}

/// Returns the lines outside fenced code.
fn prose(page: &str) -> impl Iterator<Item = &str> {
    let mut is_code = false;
    page.lines().filter(move |line| {
        let is_fence = line.trim_start().starts_with("```");
        is_code ^= is_fence;
        !is_code && !is_fence
    })
}

/// Resolves each `..` without the file system, which would follow symbolic links out of a package.
pub fn normalised(path: &Path) -> PathBuf {
    let mut result = PathBuf::new();
    for component in path.components() {
        match component {
            Component::ParentDir => _ = result.pop(),
            _ => result.push(component),
        }
    }
    result
}

/// Returns all files but those that tools have made.
pub fn files_below(folder: &Path) -> BTreeSet<PathBuf> {
    let mut files = BTreeSet::new();
    for entry in fs::read_dir(folder).expect("the folder can be listed") {
        let path = entry.expect("the folder can be listed").path();
        let is_generated = [".git", "node_modules", "target"].iter().any(|name| path.ends_with(name))
            || ["CACHEDIR.TAG", "pyvenv.cfg"].iter().any(|mark| path.join(mark).exists());
        if !path.is_dir() {
            files.insert(path);
        } else if !is_generated {
            files.extend(files_below(&path));
        }
    }
    files
}

/// Asks Cargo for the files of a package. That builds nothing.
fn packaged(manifest: &Path) -> BTreeSet<PathBuf> {
    let output = Command::new(env!("CARGO"))
        .args(["package", "--list", "--frozen", "--allow-dirty", "--manifest-path"])
        .arg(manifest)
        .output()
        .expect("Cargo runs");
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8_lossy(&output.stdout).lines().map(|file| manifest.with_file_name(file)).collect()
}

pub fn read(file: &Path) -> String {
    fs::read_to_string(file).unwrap_or_else(|error| panic!("{}: {error}", file.display()))
}
