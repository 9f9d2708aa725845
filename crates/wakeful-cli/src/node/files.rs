//! The files that a running node reads again: at a command, at SIGHUP, or when they have changed.

use std::error::Error;
use std::os::unix::fs::MetadataExt;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use signal_hook::consts::SIGHUP;
use wakeful::{Engine, Registration};

use crate::credentials::read_allowed;
use crate::errors::usage;
use crate::hosting::flags::Role;
use crate::hosting::pace::Pace;
use crate::hosting::registry::RegistryFlags;
use crate::input;
use crate::lines::{Line, Lines};
use crate::output::say;
use crate::tls::TlsFlags;

const WATCH_INTERVAL: Duration = Duration::from_millis(500);

#[derive(Clone)]
pub enum Source {
    Tls(TlsFlags),
    Secret(PathBuf),
    Allowed(PathBuf),
}

/// For each file its inode, size and time of change. Links are followed, because Kubernetes replaces a file by moving one.
type Stamps = Vec<Option<(u64, u64, i64, i64)>>;

struct Watched {
    source: Source,
    read: Stamps,
    seen: Stamps,
}

#[derive(Default)]
pub struct Files {
    all: Vec<Watched>,
    has_sighup: Arc<AtomicBool>,
    pace: Option<Pace>,
}

impl Files {
    /// Catches SIGHUP if the node has such files. Any other node still ends with its terminal.
    pub fn of(role: &Role) -> Result<Self, Box<dyn Error>> {
        let (common, connection) = (role.common(), &role.common().connection);
        let sources = [
            Some(Source::Tls(connection.tls.clone())),
            connection.credentials.secret_file.as_ref().map(|file| Source::Secret(file.path.clone())),
            role.door().and_then(|door| door.allow.as_ref()).map(|file| Source::Allowed(file.path.clone())),
        ];
        let all =
            sources.into_iter().flatten().filter(|it| !it.paths().is_empty()).map(Watched::new).collect();
        let pace = common.watch_files.then(|| Pace::new(Instant::now(), WATCH_INTERVAL));
        let files = Self { all, has_sighup: Arc::default(), pace };
        // The client of etcd reads its certificates again by itself.
        if !files.all.is_empty() || role.registry().is_some_and(RegistryFlags::has_certificates) {
            signal_hook::flag::register(SIGHUP, Arc::clone(&files.has_sighup))?;
        } else if common.watch_files {
            return Err(usage("--watch-files needs --tls-cert, --tls-ca, --secret-file or --allow"));
        }
        Ok(files)
    }

    /// Gives a source to the engine, and watches it in place of the earlier one of its kind.
    pub fn load(&mut self, source: Source, engine: &mut Engine) -> Result<(), Box<dyn Error>> {
        let new = Watched::new(source);
        new.source.load(engine)?;
        self.all.retain(|old| std::mem::discriminant(&old.source) != std::mem::discriminant(&new.source));
        self.all.push(new);
        Ok(())
    }

    pub fn keep_up(&mut self, engine: &mut Engine, lines: &mut Lines, now: Instant) {
        let has_sighup = self.has_sighup.swap(false, Ordering::Relaxed);
        if !has_sighup && !self.pace.as_mut().is_some_and(|pace| pace.is_due(now)) {
            return;
        }
        let mut has_reloaded = false;
        for Watched { source, read, seen } in &mut self.all {
            // A writer may be half done, so a change counts only when it has stayed for one look.
            let is_settled = std::mem::replace(seen, source.stamps()) == *seen;
            if has_sighup || is_settled && seen != read {
                read.clone_from(seen);
                match source.reload(engine) {
                    Ok(()) => has_reloaded = true,
                    Err(error) => say!("not reloaded: {error}"),
                }
            }
        }
        if has_reloaded {
            lines.print(Line::Reloaded);
        }
    }
}

impl Watched {
    fn new(source: Source) -> Self {
        Self { read: source.stamps(), seen: Stamps::new(), source }
    }
}

impl Source {
    fn paths(&self) -> Vec<PathBuf> {
        match self {
            Self::Tls(flags) => flags.paths(),
            Self::Secret(path) | Self::Allowed(path) => vec![path.clone()],
        }
    }

    fn stamps(&self) -> Stamps {
        let files =
            self.paths().into_iter().map(|path| path.metadata().ok().filter(std::fs::Metadata::is_file));
        files.map(|file| file.map(|it| (it.ino(), it.len(), it.ctime(), it.ctime_nsec()))).collect()
    }

    fn reload(&self, engine: &mut Engine) -> Result<(), Box<dyn Error>> {
        // A second read of a pipe would block, or give an empty allow list.
        match self.paths().iter().find(|path| path.metadata().is_ok_and(|it| !it.is_file())) {
            Some(path) => Err(format!("{}: only a regular file can be read again", path.display()).into()),
            None => self.load(engine),
        }
    }

    fn load(&self, engine: &mut Engine) -> Result<(), Box<dyn Error>> {
        match self {
            Self::Tls(flags) => {
                let tls = flags.read()?.ok_or("this node has neither --tls-cert nor --tls-ca")?;
                match engine.snapshot().session_groups.first() {
                    Some(sessions) => engine.set_session_tls(&sessions.channel, tls)?,
                    None => engine.set_tls(tls)?,
                }
            }
            Self::Secret(file) => {
                engine.set_secret(&registration(engine)?, input::read(file, input::secret)?)?;
            }
            Self::Allowed(file) => {
                engine.set_allowed_keys(&registration(engine)?, Some(&read_allowed(file)?))?;
            }
        }
        Ok(())
    }
}

pub const NOT_FOR_SESSIONS: &str = "not for a listener of sessions";

/// Returns the node's only registration.
pub fn registration(engine: &Engine) -> Result<Registration, &'static str> {
    engine.snapshot().topologies.pop().map(|it| it.registration).ok_or(NOT_FOR_SESSIONS)
}
