//! Checks the rules of `src` that no lint knows: the order of imports, what only one module may do, size limits and
//! module documentation. Checks also that the paths, tests and clauses named in documents and comments exist.
//!
//! The tests read `src` as tokens, so comments and strings can neither hide nor fake a violation. Each rule
//! is a function that returns the violations in one file. Its test first runs the rule on small samples: some
//! must be caught and some must pass. Then the test runs the rule on all of `src`.

mod api_docs;
mod code_blocks;
mod links;
mod source;

use std::sync::OnceLock;

use source::Scope::{self, Shipped, TestsToo};
use source::{File, code_lines, item_end, rust_files, sources, test_modules};

/// The modules of some folders, lowest first. A module imports only from itself and from those listed before it; `lib.rs`
/// and `mod.rs` import from all. Modules that `+` joins may import each other. A file such as `closing/notices` has a
/// rank of its own, apart from its folder.
const ORDER: [(&str, &str); 12] = [
    (
        "src",
        "rng name keys secret endpoint resolve tls model task clock deadline logs collections wire flow liveness rotation fanout config io error \
         requests state authority protocol registration host turn snapshot metrics engine layer internal manual",
    ),
    (
        "src/io",
        "error backlog frame anchor medium socket system platform retries poller parts framed walk inbound records ipc rings memory_budget network stream acceptor+pending shared tcp libzmq available direct transport publishing steps",
    ),
    (
        "src/state",
        "ids hints schedule peer session_view outcome events host stats connection ends dial table topology sessions timers file_descriptors",
    ),
    (
        "src/protocol",
        "certificates retransmission hints shedding plain strangers watching transfer lifecycle closing/last_call closing/notices calls deadlines streams session \
         accepting time_outs fanout flushing handshake closing receiving timers absence tasks",
    ),
    ("src/layer", "spares source shares answers unread goal start waiting"),
    ("src/protocol/transfer", "egress credit confirmation places pressure reclaim writable"),
    (
        "src/protocol/fanout",
        "arriving broadcast publishing settling feeds standby draining subscribing+undelivered",
    ),
    (
        "src/protocol/handshake",
        "replacement dialling authentication monitor client_server mesh unidentified routes",
    ),
    ("src/protocol/closing", "last_call notices confirmed_close half_close teardown scan drain host_state"),
    ("src/protocol/receiving", "acks out_of_memory records pieces intake ahead"),
    (
        "src/protocol/session",
        "input output broadcast closing calls draining frames opening dialling displacing handshake securing accepting scan timers",
    ),
    (
        "src/registration",
        "intents+policy+registry+verify keys+tls credentials node client_server mesh fanout session",
    ),
];
/// Sequences of tokens, the code in which they are banned, the paths that are exempt, and what to do instead.
const BANS: [(&[&str], Scope, &[&str], &str); 13] = [
    (
        &["unsafe", "libc", "allow ( unsafe_code"],
        TestsToo,
        &["src/io/system/"],
        "add a safe function to that module",
    ),
    (
        &["log ::"],
        Shipped,
        &["src/logs.rs", "src/logs/deferral.rs"],
        "log through `Core::log` or `crate::logs`",
    ),
    (
        &["Line :: unchecked", "Anonymous for"],
        Shipped,
        &["src/logs.rs", "src/state/stats/log_text.rs"],
        "use `anonymous!`, or a detail (contract §9)",
    ),
    (
        &["authority"],
        Shipped,
        &["src/lib.rs", "src/authority.rs"],
        "a verdict changes no owner (contract §8)",
    ),
    (&["impl Core"], Shipped, &["src/state/mod.rs"], "write a function, so that an import shows the call"),
    (&["sending . head"], Shipped, &["src/protocol/transfer/egress.rs"], "send through egress"),
    (&[". enter ("], Shipped, &["src/protocol/lifecycle.rs"], "add a function to lifecycle"),
    (&["SystemTime", "UNIX_EPOCH"], TestsToo, &[], "contract §2 allows only the monotonic clock"),
    (&["Instant :: now", ". elapsed ("], TestsToo, &["src/clock.rs"], "take the time as an argument"),
    (
        &["zmq ::", "mio ::", "use zmq", "use mio", "crate zmq", "crate mio", "socket2"],
        TestsToo,
        &["src/io/"],
        "use `crate::io`",
    ),
    (&["recv_multipart", "recv_bytes", "recv_string"], TestsToo, &[], "receive into a reused message"),
    (&["sleep ("], TestsToo, &[], "use virtual time in tests; only `wait()` may block"),
    (&["spawn ("], Shipped, &["src/io/libzmq/leftovers.rs"], "a living engine must not start threads"),
];
/// The only crates that the library may depend on.
const DEPENDENCIES: [&str; 8] = ["libc", "log", "mio", "slab", "smallvec", "socket2", "thiserror", "zmq"];
const FILE_LINES_MAX: usize = 500;
const FUNCTION_LINES_MAX: usize = 70;

/// A rule. It returns one line for each violation in a file: the place, what is wrong, and what to do.
type Rule = fn(&File) -> Vec<String>;

// ---- Imports and banned code ----

#[test]
fn a_module_imports_only_from_modules_listed_before_it() {
    catches(imports, "src/wire/record.rs", "use crate::io::Socket;");
    catches(imports, "src/wire/mod.rs", "use crate::{clock::Moment, state::{phase::Phase, table}};");
    catches(imports, "src/clock.rs", "fn f(watch: &crate::liveness::Grid) {}");
    catches(imports, "src/clock.rs", "use super::wire::Record;");
    catches(imports, "src/wire/record.rs", "mod deep { use super::super::super::io::Socket; }");
    catches(imports, "src/wire/mod.rs", "use crate::Rid;");
    catches(imports, "src/wire/mod.rs", "use crate::*;");
    catches(imports, "src/config.rs", "use crate::error::StartError;");
    catches(imports, "src/unlisted.rs", "struct S;");
    passes(
        imports,
        "src/io/socket.rs",
        "use crate::{clock::Moment, config::Config, wire, io::error::IoError};",
    );
    passes(imports, "src/wire/record.rs", "use super::head::Head; mod deep { pub(crate) use super::Head; }");
    passes(imports, "src/wire/mod.rs", "#[cfg(test)] mod tests { use super::*; use crate::turn::Report; }");
    passes(imports, "src/lib.rs", "pub use engine::Engine; use crate::turn::Report;");
    holds_in_src(imports);
}

#[test]
fn the_modules_of_the_interfaces_import_each_other_in_no_circle() {
    let named = |files: &[(&str, &str)]| circle(files.iter().map(|(path, text)| File::new(path, text)));
    assert_eq!(named(&[("src/a.rs", "use crate::b::B;"), ("src/b/c.rs", "use crate::{a, d};")]), ["a", "b"]);
    assert_eq!(named(&[("src/a.rs", "use crate::b::B;"), ("src/b/c.rs", "use crate::{b, d};")]), [""; 0]);
    for name in ["wakeful-c", "wakeful-cli", "wakeful-py"] {
        let folder = format!("crates/{name}/");
        let files = rust_files(&format!("{folder}src"));
        let circle = circle(files.iter().map(|(path, text)| File::new(&path[folder.len()..], text)));
        assert!(circle.is_empty(), "{name}: these modules are in a circle, or import from one: {circle:?}");
    }
}

/// Returns the modules of a crate that no order can place behind all that they import.
fn circle(files: impl Iterator<Item = File>) -> Vec<String> {
    let mut imports = std::collections::BTreeMap::<String, Vec<String>>::new();
    for file in files.filter(|file| !["src/lib.rs", "src/main.rs"].contains(&file.path.as_str())) {
        let own = file.path["src/".len()..].split(['/', '.']).next().unwrap();
        let named = file.named_below("src").into_iter().filter(|it| !file.is_test(it) && it.text != own);
        imports.entry(own.into()).or_default().extend(named.map(|it| it.text));
    }
    while let Some(free) = imports.iter().find(|(_, all)| !all.iter().any(|it| imports.contains_key(it))) {
        imports.remove(&free.0.clone());
    }
    imports.into_keys().collect()
}

#[test]
fn a_file_of_an_ordered_module_imports_only_from_files_listed_before_it() {
    catches(imports, "src/state/peer.rs", "use super::dial::intents::Intent;");
    catches(imports, "src/state/dial/backoff.rs", "use crate::state::table::Table;");
    catches(imports, "src/state/table.rs", "use super::Core;");
    catches(imports, "src/state/unlisted.rs", "struct S;");
    catches(imports, "src/protocol/calls.rs", "use super::closing::{notices, scan};");
    catches(imports, "src/protocol/closing/notices.rs", "use crate::protocol::calls;");
    passes(imports, "src/protocol/calls.rs", "use super::closing::notices;");
    catches(imports, "src/registration/intents.rs", "fn f() { super::mesh::join(); }");
    passes(imports, "src/state/table.rs", "use super::{connection::Connection, dial::intents::Intent};");
    passes(imports, "src/state/mod.rs", "use table::Table;");
    catches(imports, "src/protocol/transfer/egress.rs", "use super::mesh;");
    passes(imports, "src/protocol/lifecycle.rs", "use super::transfer::egress; use crate::state::Core;");
}

#[test]
fn the_order_holds_however_a_path_is_written() {
    const LOWEST: &str = "src/protocol/closing/confirmed_close.rs";
    catches(imports, LOWEST, "use crate::protocol::{closing::drain, lifecycle};");
    catches(imports, LOWEST, "use crate::{protocol::{closing::{drain}}, state::Core};");
    catches(imports, LOWEST, "use super::super::closing::drain;");
    catches(imports, LOWEST, "use crate::protocol::closing; fn f() { closing::drain::announce(); }");
    catches(imports, LOWEST, "use crate::protocol; fn f() { protocol::receiving::intake::catch_up(); }");
    catches(imports, "src/state/peer.rs", "use crate::{state::table::Table};");
    passes(imports, LOWEST, "use crate::protocol::{session::closing, transfer::{self, egress}};");
    passes(imports, LOWEST, "pub(super) fn f() {} pub(in crate::protocol) fn g() {}");
}

#[test]
fn no_file_has_code_that_is_banned_there() {
    const RULE: Rule = |file| {
        let applied = BANS.iter().filter(|ban| !ban.2.iter().any(|exempt| file.path.starts_with(exempt)));
        applied.flat_map(|&(tokens, scope, _, instead)| file.bans(tokens, scope, instead)).collect()
    };
    for code in [
        "log::warn!(\"no\")",
        "unsafe { g() }",
        "logs::Line::unchecked(text)",
        "impl Anonymous for Rid {}",
        "crate::authority::release()",
        "impl Core {}",
        "core.sending.head.clear()",
        "connection.enter(Phase::Ready)",
        "std::time::Instant::now()",
        "began.elapsed()",
        "use mio as transport",
        "extern crate zmq as transport",
        "socket.recv_multipart(0)",
        "std::thread::sleep(PAUSE)",
    ] {
        catches(RULE, "src/turn/mod.rs", &format!("fn f() {{ {code}; }}"));
    }
    catches(RULE, "src/clock.rs", "#[cfg(test)] mod tests { fn f() { std::time::UNIX_EPOCH; } }");
    catches(RULE, "src/io/mod.rs", "#[cfg(not(test))] fn f() { thread::spawn(work); }");
    catches(RULE, "src/io/mod.rs", "#[cfg(test)] use a::B; fn f() { thread::spawn(work); }");
    passes(
        RULE,
        "src/io/mod.rs",
        "use mio::Poll; #[cfg(test)] mod tests { fn f() { thread::spawn(work); } }",
    );
    passes(
        RULE,
        "src/clock.rs",
        "//! Never a SystemTime.\nconst WHY: &str = \"SystemTime\"; fn sleeper() {}",
    );
    holds_in_src(RULE);
}

/// The lints that `src/lib.rs` names do not look into the body of a macro.
#[test]
fn no_macro_unwraps_prints_or_is_unfinished() {
    const RULE: Rule = |file| {
        let banned = [
            ". unwrap (",
            "todo !",
            "unimplemented !",
            "dbg !",
            "print !",
            "println !",
            "eprint !",
            "eprintln !",
        ];
        let has_macro = file.tokens.iter().any(|token| token.text == "macro_rules");
        file.bans(if has_macro { &banned } else { &[] }, Shipped, "see the lints in src/lib.rs")
    };
    catches(RULE, "src/wire/mod.rs", "macro_rules! m { () => { g().unwrap() }; }");
    catches(RULE, "src/wire/mod.rs", "macro_rules! m { () => { println!() }; }");
    passes(RULE, "src/wire/mod.rs", "macro_rules! m { () => { g().unwrap_or(0) }; }");
    holds_in_src(RULE);
}

// ---- Sizes, module documentation and dependencies ----

#[test]
fn no_file_exceeds_the_line_limit() {
    let lines = |count: usize| "struct S;\n\n/// Docs\n/* and comments */ // do not count.\n".repeat(count);
    catches(file_size, "src/wire/mod.rs", &lines(FILE_LINES_MAX + 1));
    let tests = "#[cfg(test)]\nmod tests {\n fn f() {}\n}\n";
    passes(file_size, "src/wire/mod.rs", &(lines(FILE_LINES_MAX) + tests));
    passes(file_size, "src/wire/tests.rs", &lines(FILE_LINES_MAX + 1));
    holds_in_src(file_size);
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
    holds_in_src(function_sizes);
}

#[test]
fn every_module_opens_with_a_documentation_paragraph() {
    catches(opening, "src/wire/mod.rs", "use std::fmt;\n//! Too late.");
    catches(opening, "src/wire/mod.rs", "//!\nuse std::fmt;");
    passes(opening, "src/wire/mod.rs", "//! The wire.\nuse std::fmt;");
    holds_in_src(opening);
}

#[test]
fn the_library_depends_on_eight_crates_unless_a_feature_is_asked_for() {
    let tokio = "[dependencies]\nmio = \"1\"\n# Why.\ntokio = \"1\"\n\n[dev-dependencies]\nproptest = \"1\"";
    assert_eq!(strangers(tokio).len(), 1);
    assert_eq!(strangers("[target.'cfg(unix)'.dependencies]\nnix = \"1\"").len(), 1);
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
fn every_test_that_the_documentation_names_exists() {
    let (test, other) = ("every_module_opens_with_a_documentation_paragraph", "named_tests");
    let line = format!("| `{other}` | `tests/source_rules/main.rs`: `{test}`, `{other}` |");
    assert_eq!(named_tests(&line), [(test, true), (other, false)]);

    let page = document("docs/security.md") + &document("docs/architecture.md");
    let lost: Vec<_> = page.lines().flat_map(named_tests).filter(|(_, exists)| !exists).collect();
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
            let mut tests = (source.split("#[test]").skip(1))
                .chain(source.split("#[tokio::test").skip(1))
                .filter_map(|test| test.split("fn ").nth(1));
            named.push((quoted, tests.any(|test| test.starts_with(&format!("{quoted}(")))));
        }
    }
    named
}

#[test]
fn every_path_in_the_documentation_exists() {
    let mut lost = Vec::new();
    for line in ["docs/security.md", "docs/libzmq.md", "docs/contract.md"].map(document).concat().lines() {
        let paths = line
            .split('`')
            .skip(1)
            .step_by(2)
            .filter(|quoted| quoted.contains('/') && !quoted.contains("://"));
        lost.extend(paths.filter(|path| !root().join(path).exists()).map(str::to_owned));
    }
    let mut folder = String::new();
    for line in document("docs/architecture.md").lines() {
        match line.strip_prefix("### ") {
            Some(name) => folder = format!("src/{name}/"),
            None if line.starts_with("## ") => folder = "src/".to_owned(),
            None => {}
        }
        let files =
            line.split('`').skip(1).step_by(2).filter(|quoted| quoted.split('.').next_back() == Some("rs"));
        let missing = files.filter(|file| {
            ![folder.as_str(), "src/", ""]
                .iter()
                .any(|folder| root().join(format!("{folder}{file}")).exists())
        });
        lost.extend(missing.map(str::to_owned));
    }
    assert!(lost.is_empty(), "the documentation names these, but they do not exist: {lost:#?}");
}

#[test]
fn every_clause_cited_in_a_comment_exists() {
    let contract = document("docs/contract.md");
    let mut lost = Vec::new();
    for (path, text) in
        ["src", "tests", "benches", "examples", "crates/wakeful-testkit"].into_iter().flat_map(rust_files)
    {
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
    let mut breaches = Vec::new();
    for (folder, order) in ORDER {
        let Some(path) = file.path.strip_prefix(&format!("{folder}/")) else { continue };
        let Some(own) = path.split(['/', '.']).next().filter(|own| !["lib", "mod"].contains(own)) else {
            continue;
        };
        let rank = |name: &str| order.split(' ').position(|peers| peers.split('+').any(|each| each == name));
        let Some(own) = rank(path.trim_end_matches(".rs")).or(rank(own)) else {
            return vec![
                file.breach(1, "this module is not listed; add it to ORDER and to docs/architecture.md"),
            ];
        };
        for import in file.named_below(folder).iter().filter(|import| !file.is_test(import)) {
            let name = &import.text;
            let files = file.named_below(&format!("{folder}/{name}"));
            let highest = files.iter().map(|it| rank(&format!("{name}/{}", it.text)).or(rank(name))).max();
            let what = match highest.unwrap_or(rank(name)) {
                Some(other) if other <= own => continue,
                Some(_) => {
                    format!("{name} is listed later in {folder}; move the shared code to an earlier module")
                }
                None => {
                    format!("{name} belongs to all of {folder}; import its module, or take it as an argument")
                }
            };
            breaches.push(file.breach(import.first_line, &what));
        }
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

/// Returns the lines of the manifest that add a dependency beyond the eight crates that is not optional, or a default feature.
fn strangers(manifest: &str) -> Vec<String> {
    let is_for_library = |section: &str| section == "[dependencies]" || section.ends_with(".dependencies]");
    let mut section = "";
    let mut strangers = Vec::new();
    for (index, line) in manifest.lines().enumerate() {
        let allowed = if line.starts_with('[') {
            section = line;
            !line.contains("dependencies") || is_for_library(line) || line.ends_with("dev-dependencies]")
        } else {
            let name = line.split(['=', '.', ' ']).next().unwrap_or_default();
            let is_known = name.is_empty() || name == "#" || DEPENDENCIES.contains(&name);
            (!is_for_library(section) || is_known || line.contains("optional = true"))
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
fn holds_in_src(rule: Rule) {
    static SOURCES: OnceLock<Vec<File>> = OnceLock::new();
    let files = SOURCES.get_or_init(sources);
    assert!(files.iter().any(|file| file.path == "src/lib.rs"), "src/lib.rs was not found");
    let breaches: Vec<String> = files.iter().flat_map(rule).collect();
    assert!(breaches.is_empty(), "\n{}", breaches.join("\n"));
}
