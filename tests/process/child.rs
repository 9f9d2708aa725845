//! Runs a scene in a child process, and reads its results.

use std::env;
use std::process::Command;
use std::sync::{Mutex, OnceLock};

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
pub use wakeful_harness::Process;

use crate::{descriptor_counts, exhaustion, fork, scarcity};

const SCENE: &str = "WAKEFUL_SCENE";

/// Runs the calling test again in a child process, and there plays `scene`.
pub fn alone(scene: impl FnOnce()) {
    alone_with(|command| command, scene);
}

pub fn alone_with(prepare: impl FnOnce(&mut Command) -> &mut Command, scene: impl FnOnce()) {
    alone_as(prepare(&mut Command::new(env::current_exe().unwrap())), scene);
}

/// Does the same by a command whose last word is this program.
pub fn alone_as(command: &mut Command, scene: impl FnOnce()) {
    if env::var_os(SCENE).is_some() {
        return scene();
    }
    command
        .args([std::thread::current().name().unwrap(), "--exact", "--include-ignored"])
        .env(SCENE, "alone");
    let output = command.output().unwrap();
    let [said, error] = [&output.stdout, &output.stderr].map(|said| String::from_utf8_lossy(said));
    assert!(output.status.success() && said.contains(" 1 passed"), "{said}{error}");
}

/// Starts a scene. The first argument is its name. Closing its input ends it.
pub fn start(arguments: &[&str]) -> Process {
    start_with(arguments, &[])
}

/// Starts a scene with these environment variables.
pub fn start_with(arguments: &[&str], variables: &[(&str, &str)]) -> Process {
    start_as(Command::new(env::current_exe().unwrap()).envs(variables.iter().copied()), arguments)
}

/// Starts a scene by a command whose last word is this program.
pub fn start_as(command: &mut Command, arguments: &[&str]) -> Process {
    command.args(["child::a_scene_runs_in_a_process_of_its_own", "--exact", "--nocapture"]);
    Process::piped(command.env(SCENE, arguments.join(" ")).env("RUST_BACKTRACE", "0"))
}

/// Returns the path of the shim, which does what safe Rust cannot. Panics if no C compiler can build it.
pub fn shim() -> String {
    static SHIM: OnceLock<String> = OnceLock::new();
    SHIM.get_or_init(|| {
        let source = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/process/shim.c");
        let shim = concat!(env!("CARGO_TARGET_TMPDIR"), "/processes-shim.so").to_owned();
        // Another test process may have loaded the shim. So the file is replaced, not overwritten.
        let own = format!("{shim}.{}", std::process::id());
        let build = ["-shared", "-fPIC", "-O1", "-o", &own, source, "-ldl"];
        let is_built = Command::new("cc").args(build).status().is_ok_and(|status| status.success());
        assert!(is_built, "this test needs a C compiler");
        std::fs::rename(own, &shim).unwrap();
        shim
    })
    .clone()
}

/// Runs the scene for which a test started this process. In any other process, it starts one.
#[test]
fn a_scene_runs_in_a_process_of_its_own() {
    let Ok(scene) = env::var(SCENE) else {
        let mut scene = start(&["id"]);
        return assert_eq!(scene.said("id"), scene.id().to_string());
    };
    let words: Vec<&str> = scene.split(' ').collect();
    wakeful_testkit::in_real_time("a scene talks with another process");
    record_log(log::LevelFilter::Warn);
    match words[..] {
        ["open", what, limit] => scarcity::open(what, limit.parse().unwrap()),
        ["dial", limit, port] => exhaustion::dial(limit.parse().unwrap(), port.parse().unwrap()),
        ["id"] => println!("id: {}", std::process::id()),
        ["exposed", bind, guard] => crate::aborts::serve(bind, guard),
        ["heartbeat", at] => crate::aborts::send_a_heartbeat(&at.parse().unwrap()),
        ["fork"] => fork::play(),
        ["fork", "deferred"] => fork::play_deferred(),
        ["fork", "handler"] => fork::play_in_handler(),
        #[cfg(all(target_os = "linux", target_env = "gnu"))]
        ["allocator", kind] => crate::memory::play(kind == "mesh"),
        ["push", address, silence] => crate::sessions::push_and_exit(address, silence.parse().unwrap()),
        ["price"] => descriptor_counts::say(),
        ["serve", limit] => exhaustion::serve(limit.parse().unwrap()),
        #[cfg(target_os = "linux")]
        ["starved"] => crate::starved::serve(),
        #[cfg(target_os = "linux")]
        ["healthy", endpoint] => crate::starved::answer(endpoint),
        _ => panic!("no such scene: {scene}"),
    }
}

/// Sets this process's limit of file descriptors.
pub fn limit(descriptors: u64) {
    let maximum = getrlimit(Resource::Nofile).maximum;
    setrlimit(Resource::Nofile, Rlimit { current: Some(descriptors), maximum }).unwrap();
}

/// Returns how many file descriptors this process has open.
pub fn descriptors() -> usize {
    std::fs::read_dir("/proc/self/fd").map_or(0, Iterator::count)
}

/// Returns whether `work` has put this thread to sleep. Unlike its duration, that does not depend on the machine's load.
pub fn blocks(work: impl FnOnce()) -> bool {
    let sleeps = || {
        let status = std::fs::read_to_string("/proc/thread-self/status").unwrap_or_default();
        status.lines().rev().find(|line| line.starts_with("voluntary_ctxt")).map(String::from)
    };
    let before = sleeps();
    work();
    sleeps() != before
}

/// Returns how many file descriptors a mailbox of ZeroMQ takes. It is 2 in the build from source, and 1 if
/// libzmq was built with eventfd, as in most system packages.
///
/// * A socket has one mailbox.
/// * A socket has three: its own, its monitor's and the monitor reader's.
/// * A context has three, for its threads, and 2 more descriptors.
pub fn per_mailbox() -> usize {
    let context = zmq::Context::new();
    let _first = context.socket(zmq::DEALER).unwrap();
    let before = descriptors();
    let _second = context.socket(zmq::DEALER).unwrap();
    descriptors() - before
}

/// Returns how many file descriptors a context takes.
pub fn per_context() -> usize {
    3 * per_mailbox() + 2
}

/// Records the engine's log lines up to this level.
pub fn record_log(level: log::LevelFilter) {
    log::set_logger(&Lines).unwrap();
    log::set_max_level(level);
}

/// Returns how many lines the engine has logged under targets with this prefix. The warning of a stall does not
/// count, because a busy machine causes it.
pub fn logged(target: &str) -> usize {
    let counts = |line: &&String| line.starts_with(target) && !line.contains("the host turned too late");
    LOGGED.lock().unwrap().iter().filter(counts).count()
}

/// The target and the text of each logged line.
pub static LOGGED: Mutex<Vec<String>> = Mutex::new(Vec::new());

struct Lines;

impl log::Log for Lines {
    fn enabled(&self, _: &log::Metadata<'_>) -> bool {
        true
    }

    fn log(&self, record: &log::Record<'_>) {
        if !record.target().starts_with("wakeful") {
            return;
        }
        LOGGED.lock().unwrap().push(format!("{} {}", record.target(), record.args()));
    }

    fn flush(&self) {}
}
