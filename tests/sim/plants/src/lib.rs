//! Plants faults in a copy of the engine and the simulator. One build has them all, each behind a switch. While no switch is
//! on, the copy behaves as the engine does.

mod list;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::{fs, io};

pub use list::{PLANTS, Plant};

/// What the copy has, relative to the root of the repository.
const COPIED: [&str; 4] = ["src", "benches/torture/gateway/roles.rs", "tests/libzmq", "tests/sim"];

/// Returns the number of a fault's switch.
pub fn switch(name: &str) -> usize {
    PLANTS.iter().take_while(|plant| plant.name != name).count()
}

/// Writes the copy, or brings it up to date. Returns the folder of its simulator.
pub fn write_copy() -> io::Result<PathBuf> {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).ancestors().nth(3).expect("this is tests/sim/plants");
    let copy = root.join("tests/sim/target/plants");
    let mut files = BTreeMap::new();
    for part in COPIED {
        read_tree(root, Path::new(part), &mut files)?;
    }
    for Plant { name, file, text, by } in PLANTS {
        let source = files.get_mut(&Path::new("src").join(file)).filter(|it| it.matches(text).count() == 1);
        let Some(source) = source else {
            return Err(io::Error::other(format!("src/{file} must contain the text of {name} exactly once")));
        };
        let by = by.replace("PLANTED", &format!("std::simulated::is_planted({})", switch(name)));
        *source = source.replace(text, &by);
    }
    // An earlier copy may have files that are gone now.
    let mut earlier = BTreeMap::new();
    if copy.is_dir() {
        read_tree(&copy, Path::new(""), &mut earlier)?;
    }
    for path in earlier.keys().filter(|path| !files.contains_key(*path)) {
        fs::remove_file(copy.join(path))?;
    }
    files.iter().try_for_each(|(path, text)| write(&copy.join(path), text))?;
    Ok(copy.join("tests/sim"))
}

/// Reads a file or a folder. `path` and the keys of `files` are relative to `root`.
fn read_tree(root: &Path, path: &Path, files: &mut BTreeMap<PathBuf, String>) -> io::Result<()> {
    if !root.join(path).is_dir() {
        files.insert(path.to_owned(), fs::read_to_string(root.join(path))?);
    } else if !path.ends_with("target") {
        for entry in fs::read_dir(root.join(path))? {
            read_tree(root, &path.join(entry?.file_name()), files)?;
        }
    }
    Ok(())
}

/// Writes a file, unless it has this text already. So Cargo rebuilds only the crates that have changed since the
/// last copy.
fn write(path: &Path, text: &str) -> io::Result<()> {
    if fs::read_to_string(path).is_ok_and(|written| written == text) {
        return Ok(());
    }
    path.parent().map_or(Ok(()), fs::create_dir_all)?;
    fs::write(path, text)
}
