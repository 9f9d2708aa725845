//! Defers log lines while a thread holds a lock around an engine, as `wakeful-tokio` does. The host's logger may want the
//! same lock, for example to publish its lines.

use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::marker::PhantomData;

use log::{Level, Log, Metadata, Record};

use super::guarded;

thread_local! {
    static IS_DEFERRING: Cell<bool> = const { Cell::new(false) };
    /// Whether `LINES` may have any. Unlike that, it has no destructor, which makes it cheap to read.
    static HAS_LINES: Cell<bool> = const { Cell::new(false) };
    /// Log lines are rate-limited, so this queue needs no bound of its own.
    static LINES: RefCell<VecDeque<OwnedRecord>> = const { RefCell::new(VecDeque::new()) };
}

/// Passes each line to the host's logger: at once, or at the end of this thread's [`Deferral`].
#[derive(Debug, Clone, Copy)]
pub struct Deferrable;

impl Log for Deferrable {
    fn enabled(&self, metadata: &Metadata<'_>) -> bool {
        log::logger().enabled(metadata)
    }

    fn log(&self, record: &Record<'_>) {
        // A thread that is ending may have no queue any more.
        let is_queued = IS_DEFERRING.get()
            && LINES.try_with(|lines| lines.borrow_mut().push_back(OwnedRecord::of(record))).is_ok();
        if is_queued {
            HAS_LINES.set(true);
        } else {
            log::logger().log(record);
        }
    }

    fn flush(&self) {}
}

/// Defers this thread's lines until it is dropped. Deferrals may nest, and the outermost one writes the lines.
#[derive(Debug)]
#[must_use]
pub struct Deferral {
    is_outermost: bool,
    stays_on_its_thread: PhantomData<*const ()>,
}

impl Deferral {
    #[inline]
    pub fn begin() -> Self {
        Self { is_outermost: !IS_DEFERRING.replace(true), stays_on_its_thread: PhantomData }
    }
}

impl Drop for Deferral {
    #[inline]
    fn drop(&mut self) {
        if self.is_outermost {
            if HAS_LINES.get() {
                write_lines();
            }
            IS_DEFERRING.set(false);
        }
    }
}

#[cold]
fn write_lines() {
    // A line that the logger causes joins the queue, so the logger is not re-entered.
    while let Ok(Some(line)) = LINES.try_with(|lines| lines.borrow_mut().pop_front()) {
        line.write();
    }
    HAS_LINES.set(false);
}

struct OwnedRecord {
    level: Level,
    target: String,
    text: String,
    module_path: Option<&'static str>,
    file: Option<&'static str>,
    line: Option<u32>,
}

impl OwnedRecord {
    fn of(record: &Record<'_>) -> Self {
        Self {
            level: record.level(),
            target: record.target().into(),
            text: record.args().to_string(),
            module_path: record.module_path_static(),
            file: record.file_static(),
            line: record.line(),
        }
    }

    #[cold]
    fn write(self) {
        guarded(|| {
            log::logger().log(
                &Record::builder()
                    .level(self.level)
                    .target(&self.target)
                    .module_path_static(self.module_path)
                    .file_static(self.file)
                    .line(self.line)
                    .args(format_args!("{}", self.text))
                    .build(),
            );
        });
    }
}
