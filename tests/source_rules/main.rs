//! Checks the code rules of `src`: the order of imports, banned calls, size limits and module documentation.
//! Checks also that the paths, tests and clauses named in documents and comments exist.
//!
//! The tests read `src` as tokens, so comments and strings can neither hide nor fake a violation. Each rule
//! is a function that returns the violations in one file. Its test first runs the rule on small samples: some
//! must be caught and some must pass. Then the test runs the rule on all of `src`.

mod source;

use std::sync::OnceLock;

use source::Scope::{Shipped, TestsToo};
use source::{File, code_lines, house, item_end, rust_files, test_modules};

/// The top-level modules, lowest first. A module imports only from itself and from modules listed before it.
/// `error` comes after `io` because it wraps the errors of `io`.
const ROOMS: [&str; 27] = [
    "name",
    "keys",
    "secret",
    "endpoint",
    "resolve",
    "tls",
    "rng",
    "clock",
    "logs",
    "collections",
    "wire",
    "flow",
    "liveness",
    "rotation",
    "config",
    "io",
    "error",
    "requests",
    "state",
    "authority",
    "protocol",
    "registration",
    "host",
    "turn",
    "snapshot",
    "metrics",
    "engine",
];
/// The files of three modules, lowest first. A file imports only from files listed before it; `mod.rs`
/// imports from all. Files in one group may import each other. For example, a send in `egress` can find that
/// the transport is gone, and a phase change in `lifecycle` can queue a record.
const FILES: [(&str, &[&[&str]]); 4] = [
    (
        "io",
        &[
            &["error"],
            &["calls"],
            &["lane"],
            &["poller"],
            &["budget"],
            &["block"],
            &["parts"],
            &["framed"],
            &["inbound"],
            &["records"],
            &["ipc"],
            &["stream"],
            &["tcp"],
            &["libzmq"],
            &["direct"],
        ],
    ),
    (
        "state",
        &[
            &["ids"],
            &["peer"],
            &["session_view"],
            &["events"],
            &["stats"],
            &["connection"],
            &["leavers"],
            &["dial"],
            &["table"],
            &["topology"],
            &["sessions"],
            &["timers"],
            &["file_descriptors"],
        ],
    ),
    (
        "protocol",
        &[
            &["egress"],
            &["credit"],
            &["pressure"],
            &["reclaim"],
            &["notice"],
            &["lifecycle"],
            &["writable"],
            &["calls"],
            &["deadlines"],
            &["session"],
            &["publishing"],
            &["flushing"],
            &["parting"],
            &["half_close"],
            &["fanout"],
            &["replacement"],
            &["dialling"],
            &["authentication"],
            &["monitor"],
            &["client_server"],
            &["mesh"],
            &["newcomers"],
            &["records"],
            &["intake"],
            &["teardown"],
            &["drain"],
            &["host_state"],
        ],
    ),
    (
        "registration",
        &[
            &["intents", "queues", "registry", "verify"],
            &["keys", "tls"],
            &["client_server"],
            &["mesh"],
            &["fanout"],
            &["session"],
        ],
    ),
];
/// `src/lib.rs`, the public interface. It may import from every module; no module imports from it.
const FACE: &str = "lib";
/// The only crates that the library may depend on.
const DEPENDENCIES: [&str; 7] = ["log", "mio", "slab", "smallvec", "socket2", "thiserror", "zmq"];
const FILE_LINES_MAX: usize = 500;
const FUNCTION_LINES_MAX: usize = 70;

/// A rule. It returns one line for each violation in a file: the place, what is wrong, and what to do.
type Rule = fn(&File) -> Vec<String>;

// ---- Imports and banned code ----

#[test]
fn a_module_imports_only_from_modules_listed_before_it() {
    catches(imports, "src/wire/record.rs", "use crate::io::Lane;");
    catches(imports, "src/wire/mod.rs", "use crate::{clock::Moment, state::{phase::Phase, table}};");
    catches(imports, "src/clock.rs", "fn f(watch: &crate::liveness::Grid) {}");
    catches(imports, "src/clock.rs", "use super::wire::Record;");
    catches(imports, "src/wire/record.rs", "mod deep { use super::super::super::io::Lane; }");
    catches(imports, "src/wire/mod.rs", "use crate::Rid;");
    catches(imports, "src/wire/mod.rs", "use crate::*;");
    catches(imports, "src/config.rs", "use crate::error::StartError;");
    catches(imports, "src/unlisted.rs", "struct S;");
    passes(imports, "src/io/lane.rs", "use crate::{clock::Moment, config::Config, wire, io::Poller};");
    passes(imports, "src/wire/record.rs", "use super::head::Head; mod deep { pub(crate) use super::Head; }");
    passes(imports, "src/wire/mod.rs", "#[cfg(test)] mod tests { use super::*; use crate::turn::Report; }");
    passes(imports, "src/lib.rs", "pub use engine::Engine; use crate::turn::Report;");
    whole_house(imports);
}

#[test]
fn a_file_of_an_ordered_module_imports_only_from_files_listed_before_it() {
    catches(file_order, "src/state/peer.rs", "use super::dial::intents::Intent;");
    catches(file_order, "src/state/dial/backoff.rs", "use crate::state::table::Table;");
    catches(file_order, "src/state/table.rs", "use super::Core;");
    catches(file_order, "src/state/unlisted.rs", "struct S;");
    catches(file_order, "src/registration/intents.rs", "fn f() { super::mesh::join(); }");
    passes(file_order, "src/state/table.rs", "use super::{connection::Connection, dial::intents::Intent};");
    passes(file_order, "src/state/mod.rs", "use table::Table;");
    catches(file_order, "src/protocol/egress.rs", "use super::mesh;");
    passes(file_order, "src/protocol/lifecycle.rs", "use super::egress; use crate::state::Core;");
    whole_house(file_order);
}

/// `src/logs.rs` owns the log targets, the limit on lines, and the protection against a panicking logger.
#[test]
fn only_the_logs_module_writes_to_the_log() {
    const RULE: Rule = |file| match file.path.as_str() {
        "src/logs.rs" => Vec::new(),
        _ => file.bans(&["log ::"], Shipped, "log through `Core::log` or `crate::logs`"),
    };
    catches(RULE, "src/protocol/egress.rs", "fn f() { log::warn!(\"no\"); }");
    catches(RULE, "src/turn/mod.rs", "use log::Level;");
    passes(RULE, "src/turn/mod.rs", "use crate::logs::Level; fn f(core: &mut Core) { core.log(1); }");
    whole_house(RULE);
}

/// A verdict must not change who owns an object (contract §8). So no engine code may import `authority`.
#[test]
fn no_engine_module_imports_authority() {
    const RULE: Rule = |file| match file.path.as_str() {
        "src/lib.rs" | "src/authority.rs" => Vec::new(),
        _ => file.bans(&["authority"], Shipped, "publish evidence; the host passes it to its `Authority`"),
    };
    catches(RULE, "src/liveness/mod.rs", "use crate::authority::Authority;");
    catches(RULE, "src/protocol/lifecycle.rs", "fn f() { crate::authority::release(); }");
    passes(RULE, "src/lib.rs", "mod authority; pub use authority::Authority;");
    whole_house(RULE);
}

#[test]
fn methods_of_core_are_written_only_in_state_mod_rs() {
    const RULE: Rule = |file| match file.path.as_str() {
        "src/state/mod.rs" => Vec::new(),
        _ => file.bans(
            &["impl Core"],
            Shipped,
            "write a function that takes `&mut Core`, so that an import shows the call",
        ),
    };
    catches(RULE, "src/protocol/egress.rs", "impl Core { fn send(&mut self) {} }");
    passes(RULE, "src/state/mod.rs", "impl Core { fn new() {} }");
    passes(RULE, "src/protocol/egress.rs", "fn send(core: &mut Core) {}");
    whole_house(RULE);
}

#[test]
fn only_egress_writes_the_head_of_a_record() {
    const RULE: Rule = |file| match file.path.as_str() {
        "src/protocol/egress.rs" => Vec::new(),
        _ => file.bans(&["core . head"], Shipped, "send through egress"),
    };
    catches(RULE, "src/protocol/mesh.rs", "fn f(core: &mut Core) { core.head.clear(); }");
    passes(RULE, "src/protocol/egress.rs", "fn f(core: &mut Core) { core.head.clear(); }");
    whole_house(RULE);
}

#[test]
fn only_lifecycle_changes_a_phase() {
    const RULE: Rule = |file| match file.path.as_str() {
        "src/protocol/lifecycle.rs" => Vec::new(),
        _ => file.bans(&[". enter ("], Shipped, "add a function to lifecycle"),
    };
    catches(
        RULE,
        "src/protocol/mesh.rs",
        "fn f(connection: &mut Connection) { connection.enter(Phase::Ready); }",
    );
    passes(
        RULE,
        "src/protocol/lifecycle.rs",
        "fn f(connection: &mut Connection) { connection.enter(Phase::Ready); }",
    );
    whole_house(RULE);
}

#[test]
fn nothing_reads_the_wall_clock() {
    const RULE: Rule = |file| {
        file.bans(&["SystemTime", "UNIX_EPOCH"], TestsToo, "contract §2 allows only the monotonic clock")
    };
    catches(RULE, "src/snapshot.rs", "use std::time::{Duration, SystemTime};");
    catches(RULE, "src/clock.rs", "#[cfg(test)] mod tests { fn f() { std::time::UNIX_EPOCH; } }");
    passes(RULE, "src/snapshot.rs", "//! Never a SystemTime.\nconst WHY: &str = \"SystemTime\";");
    whole_house(RULE);
}

#[test]
fn only_the_clock_module_reads_the_clock() {
    const RULE: Rule = |file| match file.room() {
        "clock" => Vec::new(),
        _ => file.bans(&["Instant :: now", ". elapsed ("], TestsToo, "take the time as an argument"),
    };
    catches(RULE, "src/turn/timers.rs", "fn f() { let now = std::time::Instant::now(); }");
    catches(RULE, "src/turn/timers.rs", "fn f(began: Instant) { began.elapsed(); }");
    passes(RULE, "src/clock.rs", "fn f() { std::time::Instant::now().elapsed(); }");
    passes(RULE, "src/turn/timers.rs", "fn f(moment: Moment) { moment.now; self.elapsed; }");
    whole_house(RULE);
}

#[test]
fn only_io_touches_zmq_mio_and_socket2() {
    const NAMES: [&str; 7] = ["zmq ::", "mio ::", "use zmq", "use mio", "crate zmq", "crate mio", "socket2"];
    const RULE: Rule = |file| match file.room() {
        "io" => Vec::new(),
        _ => file.bans(&NAMES, TestsToo, "reach the transport through crate::io"),
    };
    catches(RULE, "src/error.rs", "struct Failed(zmq::Error);");
    catches(RULE, "src/engine.rs", "use mio as transport;");
    passes(RULE, "src/io/lane.rs", "use zmq::Socket; use mio::Poll;");
    passes(RULE, "src/engine.rs", "/// Like zmq::Socket.\nfn zmq() {}");
    whole_house(RULE);
}

#[test]
fn no_receive_allocates_a_record() {
    const RULE: Rule = |file| {
        let calls = ["recv_multipart", "recv_bytes", "recv_string"];
        file.bans(&calls, TestsToo, "receive into a reused message")
    };
    catches(RULE, "src/io/lane.rs", "fn f(socket: &Socket) { socket.recv_multipart(0); }");
    passes(RULE, "src/io/lane.rs", "fn f(socket: &Socket) { socket.recv(&mut self.message, DONTWAIT); }");
    whole_house(RULE);
}

#[test]
fn nothing_is_unsafe() {
    const RULE: Rule = |file| file.bans(&["unsafe"], TestsToo, "write safe code; the crate forbids `unsafe`");
    catches(RULE, "src/io/lane.rs", "fn f() { unsafe { g() } }");
    passes(RULE, "src/lib.rs", "#![forbid(unsafe_code)]");
    whole_house(RULE);
}

#[test]
fn nothing_sleeps_and_only_a_test_starts_a_thread() {
    const SLEEP: Rule =
        |file| file.bans(&["sleep ("], TestsToo, "use virtual time in tests; only `wait()` may block");
    const SPAWN: Rule = |file| file.bans(&["spawn ("], Shipped, "the engine must not start threads");
    catches(SLEEP, "src/io/dial.rs", "fn f() { std::thread::sleep(PAUSE); }");
    catches(SLEEP, "src/io/dial.rs", "#[cfg(test)] mod tests { fn f() { sleep(PAUSE); } }");
    catches(SPAWN, "src/io/dial.rs", "fn f() { thread::Builder::new().spawn(work); }");
    passes(SPAWN, "src/io/dial.rs", "#[cfg(test)] mod tests { fn f() { thread::spawn(work); } }");
    passes(SLEEP, "src/io/dial.rs", "fn sleeper() {}");
    whole_house(SLEEP);
    whole_house(SPAWN);
}

#[test]
fn no_code_is_unfinished_and_no_shipped_code_prints() {
    const UNDONE: Rule =
        |file| file.bans(&["todo !", "unimplemented !", "dbg !"], TestsToo, "finish this code or remove it");
    const PRINTED: Rule = |file| {
        let prints = ["print !", "println !", "eprint !", "eprintln !"];
        file.bans(&prints, Shipped, "report through events or the log")
    };
    catches(UNDONE, "src/turn/timers.rs", "#[cfg(test)] fn f() { todo!() }");
    catches(PRINTED, "src/turn/timers.rs", "fn f() { eprintln!(\"{}\", 1); }");
    passes(PRINTED, "src/turn/timers.rs", "#[test] fn f() { println!(\"{}\", 1); }");
    passes(UNDONE, "src/turn/timers.rs", "// todo!()\nfn todo() {}");
    whole_house(UNDONE);
    whole_house(PRINTED);
}

#[test]
fn no_shipped_code_unwraps() {
    const RULE: Rule = |file| {
        let instead = "return the error, or use `expect()` with the reason why the call cannot fail";
        file.bans(&[". unwrap ("], Shipped, instead)
    };
    catches(RULE, "src/wire/mod.rs", "fn f() { g().unwrap(); }");
    catches(RULE, "src/wire/mod.rs", "#[cfg(not(test))] fn f() { g().unwrap(); }");
    catches(RULE, "src/wire/mod.rs", "#[cfg(test)] use a::B; fn f() { g().unwrap(); }");
    passes(RULE, "src/wire/mod.rs", "fn f() { g().unwrap_or(0); }");
    passes(RULE, "src/wire/mod.rs", "#[cfg(test)] mod tests { fn f() { g().unwrap(); } }");
    whole_house(RULE);
}

// ---- Sizes, module documentation and dependencies ----

#[test]
fn no_file_exceeds_the_line_limit() {
    let lines = |count: usize| "struct S;\n\n/// Docs\n/* and comments */ // do not count.\n".repeat(count);
    catches(file_size, "src/wire/mod.rs", &lines(FILE_LINES_MAX + 1));
    let tests = "#[cfg(test)]\nmod tests {\n fn f() {}\n}\n";
    passes(file_size, "src/wire/mod.rs", &(lines(FILE_LINES_MAX) + tests));
    passes(file_size, "src/wire/tests.rs", &lines(FILE_LINES_MAX + 1));
    whole_house(file_size);
}

#[test]
fn no_function_exceeds_the_line_limit() {
    let function = |lines: usize| {
        format!("impl S {{\nfn f(a: [u8; 2]) {{\n{}}}\n}}", "// Why.\n\ng();\n".repeat(lines - 2))
    };
    catches(function_sizes, "src/wire/mod.rs", &function(FUNCTION_LINES_MAX + 1));
    passes(function_sizes, "src/wire/mod.rs", &function(FUNCTION_LINES_MAX));
    let bodiless = "trait T { fn f(); }\n".to_owned();
    passes(function_sizes, "src/wire/mod.rs", &(bodiless + &function(FUNCTION_LINES_MAX)));
    whole_house(function_sizes);
}

#[test]
fn every_module_opens_with_a_documentation_paragraph() {
    catches(opening, "src/wire/mod.rs", "use std::fmt;\n//! Too late.");
    catches(opening, "src/wire/mod.rs", "//!\nuse std::fmt;");
    passes(opening, "src/wire/mod.rs", "//! The wire.\nuse std::fmt;");
    whole_house(opening);
}

#[test]
fn the_library_depends_on_seven_crates_unless_a_feature_is_asked_for() {
    let tokio = "[dependencies]\nmio = \"1\"\n# Why.\ntokio = \"1\"\n\n[dev-dependencies]\nproptest = \"1\"";
    assert_eq!(strangers(tokio).len(), 1);
    assert_eq!(strangers("[target.'cfg(unix)'.dependencies]\nlibc = \"1\"").len(), 1);
    assert_eq!(strangers("[features]\ndefault = [\"fast\"]").len(), 1);
    assert_eq!(strangers(include_str!("../../Cargo.toml")), [""; 0]);
}

#[test]
fn a_module_declared_under_cfg_test_counts_as_test_code() {
    let modules = |path, text| test_modules(&File::new(path, text));
    assert_eq!(modules("src/lib.rs", "#[cfg(test)]\nmod sim;\nmod wire;"), ["src/sim.rs", "src/sim/"]);
    assert_eq!(
        modules("src/wire/mod.rs", "mod head; #[cfg(test)] pub(crate) mod tests;"),
        ["src/wire/tests.rs", "src/wire/tests/"]
    );
}

// ---- References in documents and comments ----

#[test]
fn every_case_names_a_test_and_every_named_test_exists() {
    let (test, other) = ("every_module_opens_with_a_documentation_paragraph", "named_tests");
    let line = format!("| `{other}` | `tests/source_rules/main.rs`: `{test}`, `{other}` |");
    assert_eq!(named_tests(&line), [(test, true), (other, false)]);

    let documents = ["tests/cases.md", "docs/security.md"].map(document).concat();
    let mut lost = Vec::new();
    for line in documents.lines() {
        let named = named_tests(line);
        let is_case =
            line.strip_prefix("| ").is_some_and(|row| row.starts_with(|first: char| first.is_ascii_digit()));
        if is_case && named.is_empty() {
            lost.push(format!("a test in {line}"));
        }
        lost.extend(named.iter().filter(|(_, exists)| !exists).map(|(name, _)| (*name).to_owned()));
    }
    assert!(lost.is_empty(), "the documentation names these tests, but they do not exist: {lost:#?}");
}

/// Returns the functions that `line` names after the path of a source file, and whether each is a test there.
fn named_tests(line: &str) -> Vec<(&str, bool)> {
    let mut source = None;
    let mut named = Vec::new();
    for quoted in line.split('`').skip(1).step_by(2) {
        if quoted.contains('/') {
            source = std::fs::read_to_string(root().join(quoted)).ok();
        } else if let Some(source) = source.as_ref().filter(|_| quoted.contains('_')) {
            let mut tests = source.split("#[test]").skip(1).filter_map(|test| test.split("fn ").nth(1));
            named.push((quoted, tests.any(|test| test.starts_with(&format!("{quoted}(")))));
        }
    }
    named
}

#[test]
fn every_path_in_the_documentation_exists() {
    let mut lost = Vec::new();
    for line in ["tests/cases.md", "docs/security.md"].map(document).concat().lines() {
        let paths = line
            .split('`')
            .skip(1)
            .step_by(2)
            .filter(|quoted| quoted.contains('/') && !quoted.ends_with("://"));
        lost.extend(paths.filter(|path| !root().join(path).exists()).map(str::to_owned));
    }
    let mut room = String::new();
    for line in document("docs/architecture.md").lines() {
        match line.strip_prefix("### ") {
            Some(name) => room = format!("src/{name}/"),
            None if line.starts_with("## ") => room = "src/".to_owned(),
            None => {}
        }
        let files =
            line.split('`').skip(1).step_by(2).filter(|quoted| quoted.split('.').next_back() == Some("rs"));
        let missing = files.filter(|file| {
            ![room.as_str(), "src/", ""].iter().any(|room| root().join(format!("{room}{file}")).exists())
        });
        lost.extend(missing.map(str::to_owned));
    }
    assert!(lost.is_empty(), "the documentation names these, but they do not exist: {lost:#?}");
}

#[test]
fn every_report_and_every_clause_cited_in_a_comment_exists() {
    let (cases, contract) = (document("tests/cases.md"), document("docs/contract.md"));
    let mut lost = Vec::new();
    for (path, text) in
        ["src", "tests", "benches", "examples", "crates/wakeful-testkit"].into_iter().flat_map(rust_files)
    {
        for cited in numbers_after(&text, "CASES ").chain(numbers_after(&text, "fn case_")) {
            let cited = cited.trim_start_matches('0');
            if !cases.contains(&format!("\n| {cited} |")) {
                lost.push(format!("{path}: CASES {cited}"));
            }
        }
        for cited in numbers_after(&text, "contract §") {
            if !contract.contains(&format!("\n## {cited}. ")) {
                lost.push(format!("{path}: contract §{cited}"));
            }
        }
    }
    assert!(lost.is_empty(), "these references lead to nothing: {lost:#?}");
}

fn root() -> &'static std::path::Path {
    std::path::Path::new(env!("CARGO_MANIFEST_DIR"))
}

fn document(path: &str) -> String {
    std::fs::read_to_string(root().join(path)).expect("the document can be read")
}

/// Returns the numbers that follow each `word` in `text`. Lists such as `2, 3 and 5` count, too.
fn numbers_after<'a>(text: &'a str, word: &'a str) -> impl Iterator<Item = String> + 'a {
    text.split(word).skip(1).flat_map(|rest| {
        let listed = rest.split(|other: char| !(other.is_ascii_digit() || ", §and".contains(other))).next();
        let numbers = listed.unwrap_or_default().split(|other: char| !other.is_ascii_digit());
        numbers.filter(|number| !number.is_empty()).map(str::to_owned).collect::<Vec<_>>()
    })
}

// ---- Rules that need more than a list of banned tokens ----

fn imports(file: &File) -> Vec<String> {
    let rank = |room: &str| ROOMS.iter().position(|known| *known == room);
    let room = file.room();
    if room == FACE {
        return Vec::new();
    }
    let Some(own) = rank(room) else {
        let what = "this module is not listed; add it to ROOMS here and to docs/architecture.md";
        return vec![file.breach(1, what)];
    };
    let mut breaches = Vec::new();
    for import in file.imports().iter().filter(|import| !file.is_test(import)) {
        let name = &import.text;
        let what = match rank(name) {
            Some(other) if other <= own => continue,
            Some(_) => format!("{name} is listed after {room}; move the shared code to an earlier module"),
            None => format!("{name} is not a module; import from the module that defines the item"),
        };
        breaches.push(file.breach(import.first_line, &what));
    }
    breaches
}

fn file_order(file: &File) -> Vec<String> {
    let Some((room, files)) = FILES.iter().find(|(room, _)| *room == file.room()) else { return Vec::new() };
    let Some(own) = file.path.trim_start_matches("src/").split(['/', '.']).nth(1).filter(|own| *own != "mod")
    else {
        return Vec::new();
    };
    let rank = |name: &str| files.iter().position(|together| together.contains(&name));
    let Some(own) = rank(own) else {
        return vec![file.breach(1, "this file is not listed; add it to its module in FILES")];
    };
    let mut breaches = Vec::new();
    for import in file.siblings().iter().filter(|import| !file.is_test(import)) {
        let name = &import.text;
        let what = match rank(name) {
            Some(other) if other <= own => continue,
            Some(_) => format!("{name} is listed after this file; move the shared code to an earlier file"),
            None => format!("{name} belongs to all of {room}; take the data you need as an argument"),
        };
        breaches.push(file.breach(import.first_line, &what));
    }
    breaches
}

fn file_size(file: &File) -> Vec<String> {
    let lines = code_lines(&file.tokens);
    let over = lines > FILE_LINES_MAX && !file.path.contains("/tests");
    let what = format!("{lines} lines of code, at most {FILE_LINES_MAX} allowed; split the file");
    over.then(|| file.breach(1, &what)).into_iter().collect()
}

fn function_sizes(file: &File) -> Vec<String> {
    let mut breaches = Vec::new();
    for (start, pair) in file.tokens.windows(2).enumerate() {
        // A `(` after `fn` makes it the type of a function pointer.
        if pair[0].text != "fn" || pair[1].text == "(" {
            continue;
        }
        let lines = code_lines(&file.tokens[start..=item_end(&file.tokens, start)]);
        if lines > FUNCTION_LINES_MAX {
            let name = &pair[1].text;
            let what =
                format!("{name} has {lines} lines of code, at most {FUNCTION_LINES_MAX} allowed; split it");
            breaches.push(file.breach(pair[0].first_line, &what));
        }
    }
    breaches
}

fn opening(file: &File) -> Vec<String> {
    let opens = file.text.lines().next().and_then(|line| line.strip_prefix("//! "));
    let what = "open the module with a `//!` paragraph: what it owns, and what it must not know";
    if opens.is_some() { Vec::new() } else { vec![file.breach(1, what)] }
}

/// Returns the lines of the manifest that add a dependency beyond the seven crates that is not optional, or a default feature.
fn strangers(manifest: &str) -> Vec<String> {
    let mut section = "";
    let mut strangers = Vec::new();
    for (index, line) in manifest.lines().enumerate() {
        let allowed = if line.starts_with('[') {
            section = line;
            !line.contains("dependencies") || line == "[dependencies]" || line == "[dev-dependencies]"
        } else {
            let name = line.split(['=', '.', ' ']).next().unwrap_or_default();
            let is_known = name.is_empty() || name == "#" || DEPENDENCIES.contains(&name);
            (section != "[dependencies]" || is_known || line.contains("optional = true"))
                && (section, name) != ("[features]", "default")
        };
        if !allowed {
            let what = format!("depend only on {DEPENDENCIES:?}, and turn no feature on by default");
            strangers.push(format!("Cargo.toml:{}: {line}: {what}", index + 1));
        }
    }
    strangers
}

// ---- Running a rule ----

#[track_caller]
fn catches(rule: Rule, path: &str, text: &str) {
    let breaches = rule(&File::new(path, text));
    assert_eq!(breaches.len(), 1, "the rule must find one violation in {path}: {breaches:?}");
    assert!(breaches[0].starts_with(&format!("{path}:")), "a violation starts with its place: {breaches:?}");
}

#[track_caller]
fn passes(rule: Rule, path: &str, text: &str) {
    assert_eq!(rule(&File::new(path, text)), [""; 0], "the rule must pass {path}");
}

#[track_caller]
fn whole_house(rule: Rule) {
    static SOURCES: OnceLock<Vec<File>> = OnceLock::new();
    let files = SOURCES.get_or_init(house);
    assert!(files.iter().any(|file| file.path == "src/lib.rs"), "src/lib.rs was not found");
    let breaches: Vec<String> = files.iter().flat_map(rule).collect();
    assert!(breaches.is_empty(), "\n{}", breaches.join("\n"));
}
