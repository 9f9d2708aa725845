//! Reads the lines of all sources. Each source has its own thread, so that no source delays another.

use std::fs::{self, File};
use std::io::{self, BufRead, BufReader, Read, Seek};
use std::os::unix::fs::MetadataExt;
use std::sync::mpsc::{self, Receiver, SyncSender};
use std::thread;
use std::time::Duration;

/// The wait before a file is read again after its end was reached.
const AGAIN: Duration = Duration::from_millis(100);
/// The longest line. Nodes print no longer lines.
const LINE_BYTES_MAX: u64 = 16 << 20;
/// The most lines that wait for the dashboard. A source can be faster than it.
const WAITING_MAX: usize = 1_024;

/// A message from a source.
pub enum News {
    Line(String),
    /// The source has ended, for this reason.
    Ended(String),
}

/// The messages from all sources, each with the number of its source.
pub struct Feed {
    sender: SyncSender<(usize, News)>,
    pub news: Receiver<(usize, News)>,
}

/// A file that its writer may begin again, as `> node.log` does at each start of a node, or that a rotation
/// may replace.
struct Growing {
    path: String,
    file: File,
    read: u64,
}

impl Growing {
    /// Opens the file that has taken the path, once it has content. Until then the node may write to the old one.
    fn successor(&self) -> Option<File> {
        let (old, new) = (self.file.metadata().ok()?, fs::metadata(&self.path).ok()?);
        let is_other = (old.dev(), old.ino()) != (new.dev(), new.ino());
        (is_other && new.len() > 0).then(|| File::open(&self.path).ok())?
    }
}

impl Read for Growing {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if self.file.metadata()?.len() < self.read {
            self.file.rewind()?;
            self.read = 0;
        }
        let mut count = self.file.read(buffer)?;
        if let Some(file) = (count == 0).then(|| self.successor()).flatten() {
            (self.file, self.read) = (file, 0);
            count = self.file.read(buffer)?;
        }
        self.read += count as u64;
        Ok(count)
    }
}

impl Feed {
    pub fn new() -> Self {
        let (sender, news) = mpsc::sync_channel(WAITING_MAX);
        Self { sender, news }
    }

    /// Starts to read a source: standard input (`-`), a pipe until its end, or a growing file without end.
    pub fn open(&self, number: usize, path: &str) -> io::Result<()> {
        if path == "-" {
            self.read(number, || Ok(io::stdin()), false);
            return Ok(());
        }
        let kind = fs::metadata(path)?.file_type();
        if kind.is_dir() {
            return Err(io::ErrorKind::IsADirectory.into());
        }
        let path = path.to_owned();
        if kind.is_file() {
            self.read(number, || File::open(&path).map(|file| Growing { path, file, read: 0 }), true);
        } else {
            self.read(number, || File::open(path), false);
        }
        Ok(())
    }

    /// Reads a source on a new thread. The thread also opens it, because opening a pipe blocks until a writer
    /// opens it too.
    pub fn read<R: Read>(
        &self,
        number: usize,
        open: impl FnOnce() -> io::Result<R> + Send + 'static,
        grows: bool,
    ) {
        let sender = self.sender.clone();
        thread::spawn(move || {
            let mut lines = match open() {
                Ok(source) => BufReader::new(source),
                Err(error) => return drop(sender.send((number, News::Ended(error.to_string())))),
            };
            let mut unread = Vec::new();
            loop {
                match lines.by_ref().take(LINE_BYTES_MAX).read_until(b'\n', &mut unread) {
                    // An incomplete line stays in the buffer until the rest arrives.
                    Ok(0) if grows => thread::sleep(AGAIN),
                    Ok(0) => {
                        if !unread.is_empty() {
                            let half = String::from_utf8_lossy(&unread).into_owned();
                            let _ = sender.send((number, News::Line(half)));
                        }
                        let _ = sender.send((number, News::Ended("source ended".to_owned())));
                        return;
                    }
                    Ok(_) if unread.ends_with(b"\n") || unread.len() as u64 >= LINE_BYTES_MAX => {
                        let line = String::from_utf8_lossy(&unread).trim_end().to_owned();
                        unread.clear();
                        // The dashboard has ended.
                        if sender.send((number, News::Line(line))).is_err() {
                            return;
                        }
                    }
                    Ok(_) => {}
                    Err(error) => {
                        let _ = sender.send((number, News::Ended(error.to_string())));
                        return;
                    }
                }
            }
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_log_is_followed_through_a_rotation_and_a_truncation() {
        let folder = tempfile::tempdir().unwrap();
        let [log, old] = ["log", "log.1"].map(|name| folder.path().join(name));
        fs::write(&log, "one").unwrap();
        let mut growing =
            Growing { path: log.to_str().unwrap().into(), file: File::open(&log).unwrap(), read: 0 };
        fs::rename(&log, &old).unwrap();
        assert_eq!(io::read_to_string(&mut growing).unwrap(), "one");
        for (file, content, news) in [
            (&log, "", ""),
            (&old, "one two", " two"),
            (&log, "a longer one", "a longer one"),
            (&log, "x", "x"),
        ] {
            fs::write(file, content).unwrap();
            assert_eq!(io::read_to_string(&mut growing).unwrap(), news);
        }
    }
}
