//! The records that a command sends: from its arguments, from files, or one for each line.

use std::ffi::OsString;
use std::fs::File;
use std::io::{self, ErrorKind, Read};
use std::os::fd::{AsFd, BorrowedFd};
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

use clap::{ArgGroup, Args};
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use smallvec::SmallVec;

use crate::call::Outcome;
use crate::errors::usage;

/// The largest file or line. The command and the engine each hold a copy.
const BYTES_MAX: usize = 1 << 30;
const READ_BYTES: usize = 64 << 10;

pub type Record<'a> = SmallVec<&'a [u8], 4>;

#[derive(Args)]
#[command(group = ArgGroup::new("payload").args(["parts", "file", "lines"]).multiple(true).required(true))]
pub struct PayloadFlags {
    /// The parts of the record. They come before those of --file and --lines. A - is only a dash.
    #[arg(value_name = "TEXT")]
    parts: Vec<OsString>,
    /// A file of at most 1 GiB whose bytes are one part, or - for standard input. Repeat the flag for more parts.
    #[arg(long, short, value_name = "FILE")]
    file: Vec<PathBuf>,
    /// Make one record of each line of standard input, or of the last --file. The LF or CRLF is not sent.
    ///
    /// Each record is sent as soon as its line is complete. An empty line is a record too.
    #[arg(long, short)]
    pub lines: bool,
}

impl PayloadFlags {
    pub fn parts(&self) -> usize {
        self.parts.len() + self.file.len().max(self.lines.into())
    }
}

pub enum Next<'a> {
    Record(Record<'a>),
    /// The next line has not arrived. [`Records::awaited`] becomes readable when more does.
    Later,
    End,
}

pub struct Records {
    /// The parts that every record begins with.
    fixed: Vec<Vec<u8>>,
    lines: Option<Lines>,
    taken: u64,
}

impl Records {
    /// Reads the whole files, and opens the one with lines.
    pub fn open(flags: &PayloadFlags) -> Outcome<Self> {
        let mut files: Vec<&Path> = flags.file.iter().map(PathBuf::as_path).collect();
        if files.iter().filter(|file| file.as_os_str() == "-").count() > 1 {
            return Err(usage("standard input can be only one --file"));
        }
        let lines = flags.lines.then(|| Source::open(files.pop().unwrap_or("-".as_ref()))).transpose()?;
        let mut fixed: Vec<_> = flags.parts.iter().map(|part| part.as_bytes().to_vec()).collect();
        for file in files {
            fixed.push(Source::open(file)?.whole()?);
        }
        Ok(Self { fixed, lines: lines.map(Lines::new), taken: 0 })
    }

    /// Returns the same record until it is taken. Never blocks.
    pub fn peek(&mut self) -> Outcome<Next<'_>> {
        let fixed = self.fixed.iter().map(Vec::as_slice);
        let Some(lines) = &mut self.lines else {
            return Ok(if self.taken == 0 { Next::Record(fixed.collect()) } else { Next::End });
        };
        Ok(match lines.find().map_err(|error| lines.source.fault(&error))? {
            Some(line) => Next::Record(fixed.chain([&lines.buffer[line]]).collect()),
            None if lines.has_ended => Next::End,
            None => Next::Later,
        })
    }

    /// Returns the record of a line that was taken earlier.
    pub fn with_line<'a>(&'a self, line: Option<&'a [u8]>) -> Record<'a> {
        self.fixed.iter().map(Vec::as_slice).chain(line).collect()
    }

    pub fn take(&mut self) {
        self.taken += 1;
        if let Some(lines) = &mut self.lines {
            lines.searched = lines.buffer.len().min(lines.searched + 1);
            lines.begin = lines.searched;
        }
    }

    pub fn taken(&self) -> u64 {
        self.taken
    }

    /// Returns the input, if the last [`Records::peek`] gave [`Next::Later`].
    pub fn awaited(&self) -> Option<BorrowedFd<'_>> {
        self.lines.as_ref().filter(|lines| lines.is_awaited).map(|lines| lines.source.file.as_fd())
    }

    /// Names the line of a failure, if there are lines.
    pub fn at_line(&self, line: u64, words: &str) -> String {
        if self.lines.is_some() { format!("line {line}: {words}") } else { words.to_owned() }
    }

    pub fn at_next(&self, words: &str) -> String {
        self.at_line(self.taken + 1, words)
    }
}

struct Source {
    file: File,
    name: String,
}

impl Source {
    fn open(path: &Path) -> Result<Self, String> {
        let (file, name) = if path.as_os_str() == "-" {
            (io::stdin().as_fd().try_clone_to_owned().map(File::from), "standard input".to_owned())
        } else {
            (File::open(path), path.display().to_string())
        };
        Ok(Self { file: file.map_err(|error| format!("{name}: {error}"))?, name })
    }

    fn fault(&self, error: &io::Error) -> String {
        format!("{}: {error}", self.name)
    }

    fn whole(self) -> Result<Vec<u8>, String> {
        let mut bytes = Vec::new();
        loop {
            match self.read(&mut bytes, None) {
                Ok(Some(0)) => return Ok(bytes),
                Ok(_) if bytes.len() > BYTES_MAX => return Err(self.fault(&too_large("it"))),
                Ok(_) => {}
                Err(error) => return Err(self.fault(&error)),
            }
        }
    }

    /// Appends what arrives within the time. Returns how much that is, which is 0 at the end.
    fn read(&self, into: &mut Vec<u8>, time: Option<&Timespec>) -> io::Result<Option<usize>> {
        if matches!(
            poll(&mut [PollFd::new(&self.file, PollFlags::IN)], time),
            Ok(0) | Err(rustix::io::Errno::INTR)
        ) {
            return Ok(None);
        }
        let mut piece = vec![0; READ_BYTES];
        let count = match (&self.file).read(&mut piece) {
            Err(error) if matches!(error.kind(), ErrorKind::Interrupted | ErrorKind::WouldBlock) => {
                return Ok(None);
            }
            count => count?,
        };
        into.try_reserve(count).map_err(|_| ErrorKind::OutOfMemory)?;
        into.extend_from_slice(&piece[..count]);
        Ok(Some(count))
    }
}

fn too_large(what: &str) -> io::Error {
    let words = format!("{what} is too large for one record; the limit is {} GiB", BYTES_MAX >> 30);
    io::Error::new(ErrorKind::FileTooLarge, words)
}

struct Lines {
    source: Source,
    buffer: Vec<u8>,
    /// Where the next line begins, and up to where it has no LF.
    begin: usize,
    searched: usize,
    has_ended: bool,
    is_awaited: bool,
}

impl Lines {
    fn new(source: Source) -> Self {
        Self { source, buffer: Vec::new(), begin: 0, searched: 0, has_ended: false, is_awaited: false }
    }

    /// Finds the next line. It reads at most once, so that an endless line cannot keep the engine from its turns.
    fn find(&mut self) -> io::Result<Option<std::ops::Range<usize>>> {
        if !self.has_line_end() && !self.has_ended {
            self.buffer.drain(..self.begin);
            (self.searched, self.begin) = (self.buffer.len(), 0);
            if self.buffer.len() > BYTES_MAX {
                return Err(too_large("a line"));
            }
            self.has_ended = self.source.read(&mut self.buffer, Some(&Timespec::default()))? == Some(0);
        }
        let is_whole = self.has_line_end();
        self.is_awaited = !is_whole && !self.has_ended;
        let line = &self.buffer[self.begin..self.searched];
        let length = line.len() - usize::from(is_whole && line.ends_with(b"\r"));
        Ok((is_whole || self.has_ended && length > 0).then_some(self.begin..self.begin + length))
    }

    fn has_line_end(&mut self) -> bool {
        let rest = &self.buffer[self.searched..];
        self.searched += rest.iter().position(|byte| *byte == b'\n').unwrap_or(rest.len());
        self.searched < self.buffer.len()
    }
}
