//! Stands in for the standard library. A crate that is built with this one under the name `std` gets its
//! time, its random numbers and its file descriptors from the simulation. So the engine runs without a
//! change.
#![no_std]

extern crate std as real;

pub use real::*;

/// The clock and the random numbers of the simulation. Each thread has its own.
pub mod simulated {
    use core::cell::Cell;

    use real::time::Duration;

    real::thread_local! {
        static SLEEP: Cell<fn(Duration)> = const { Cell::new(pass) };
        static NOW: Cell<u64> = const { Cell::new(0) };
        static COST: Cell<u64> = const { Cell::new(0) };
        static TALLY: Cell<Tally> = Cell::default();
        static DRAWN: Cell<u64> = const { Cell::new(0) };
        static PLANTED: Cell<Option<usize>> = const { Cell::new(None) };
        static SCARCE: Cell<bool> = const { Cell::new(false) };
    }

    /// Counts calls of the system and of libzmq.
    #[derive(Debug, Default, Clone, Copy)]
    pub struct Tally {
        /// The tries to read.
        pub reads: u64,
        /// Those of them that were on a monitor of libzmq.
        pub monitor_reads: u64,
        /// The tries to write.
        pub writes: u64,
        /// The writes that found too little room.
        pub refused: u64,
        /// The calls that have moved bytes, or have opened or closed a socket.
        pub moves: u64,
    }

    /// Changes the tally, unless calls are free: those are the host's.
    fn count(change: impl FnOnce(&mut Tally)) {
        let mut tally = TALLY.get();
        change(&mut tally);
        if COST.get() > 0 {
            TALLY.set(tally);
        }
    }

    /// Returns the tally since the last time.
    pub fn take_tally() -> Tally {
        TALLY.take()
    }

    /// Returns the time on the running node's clock, in nanoseconds.
    pub fn now() -> u64 {
        NOW.get()
    }

    /// Sets that clock, in nanoseconds.
    pub fn set_now(nanos: u64) {
        NOW.set(nanos);
    }

    /// Sets what a call of the system costs from now on, in nanoseconds.
    pub fn set_cost(nanos: u64) {
        COST.set(nanos);
    }

    /// Lets the time of one call of the system pass.
    pub fn call() {
        spend(COST.get());
    }

    /// Does the same for a call that opens or closes a socket.
    pub fn call_with_effect() {
        call();
        count(|tally| tally.moves += 1);
    }

    /// Counts a read, and whether it has brought anything.
    pub fn count_read(has_moved: bool) {
        count(|tally| (tally.reads, tally.moves) = (tally.reads + 1, tally.moves + u64::from(has_moved)));
    }

    /// Counts that read as one on a monitor.
    pub fn count_monitor_read() {
        count(|tally| tally.monitor_reads += 1);
    }

    /// Counts a write, and whether any of it was taken, and all of it.
    pub fn count_write(has_moved: bool, is_whole: bool) {
        count(|tally| {
            tally.writes += 1;
            tally.moves += u64::from(has_moved);
            tally.refused += u64::from(!is_whole);
        });
    }

    /// Reads the clock as a program does, which takes a quarter of that time.
    pub(crate) fn read() -> u64 {
        let read = now();
        spend(COST.get() / 4);
        read
    }

    fn spend(nanos: u64) {
        set_now(now() + nanos);
    }

    /// Moves the clock forward, and does nothing else.
    fn pass(span: Duration) {
        set_now(now() + span.as_nanos() as u64);
    }

    /// Sets the function that runs in place of a sleep. It must move the clock forward.
    pub fn while_asleep(sleep: fn(Duration)) {
        SLEEP.set(sleep);
    }

    pub(crate) fn sleep(span: Duration) {
        SLEEP.get()(span);
    }

    /// Sets whether the running node's process has no file descriptor left.
    pub fn set_scarce(is_scarce: bool) {
        SCARCE.set(is_scarce);
    }

    /// Returns whether the running node's process has no file descriptor left.
    pub fn is_scarce() -> bool {
        SCARCE.get()
    }

    /// Chooses the planted fault that is active in a copy of the engine.
    pub fn set_planted(number: Option<usize>) {
        PLANTED.set(number);
    }

    /// Returns whether the planted fault with this number is active.
    pub fn is_planted(number: usize) -> bool {
        PLANTED.get() == Some(number)
    }

    /// Restarts the random numbers from a seed.
    pub fn seed(seed: u64) {
        set_cost(0);
        DRAWN.set(seed);
    }

    /// Returns the next random number (SplitMix64).
    pub fn draw() -> u64 {
        DRAWN.set(DRAWN.get().wrapping_add(0x9E37_79B9_7F4A_7C15));
        let mixed = DRAWN.get();
        let mixed = (mixed ^ (mixed >> 30)).wrapping_mul(0xBF58_476D_1CE4_E5B9);
        let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94D0_49BB_1331_11EB);
        mixed ^ (mixed >> 31)
    }
}

/// Time on the simulation's clock. There is no wall clock.
pub mod time {
    use core::ops::{Add, Sub};

    pub use real::time::Duration;

    /// A time on the simulation's clock.
    #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
    pub struct Instant(u64);

    impl Instant {
        /// Returns the current time.
        pub fn now() -> Self {
            Self(super::simulated::read())
        }

        /// Returns the time at this number of nanoseconds.
        pub const fn at(nanos: u64) -> Self {
            Self(nanos)
        }

        /// Returns the time in nanoseconds.
        pub const fn nanos(self) -> u64 {
            self.0
        }

        /// Returns the time since `earlier`, or zero if `earlier` is later.
        pub fn saturating_duration_since(&self, earlier: Self) -> Duration {
            Duration::from_nanos(self.0.saturating_sub(earlier.0))
        }

        /// Does the same as `saturating_duration_since`.
        pub fn duration_since(&self, earlier: Self) -> Duration {
            self.saturating_duration_since(earlier)
        }

        /// Returns the time from this moment until now.
        pub fn elapsed(&self) -> Duration {
            Self::now().saturating_duration_since(*self)
        }
    }

    impl Add<Duration> for Instant {
        type Output = Self;

        fn add(self, span: Duration) -> Self {
            Self(self.0 + span.as_nanos() as u64)
        }
    }

    impl Sub<Duration> for Instant {
        type Output = Self;

        fn sub(self, span: Duration) -> Self {
            Self(self.0 - span.as_nanos() as u64)
        }
    }

    impl Sub for Instant {
        type Output = Duration;

        fn sub(self, earlier: Self) -> Duration {
            self.saturating_duration_since(earlier)
        }
    }
}

/// Processes. The engine reads its process id in each turn. The system call would take a tenth of the time of
/// a run.
pub mod process {
    pub use real::process::*;

    /// Returns a constant id, because no simulated process forks.
    pub fn id() -> u32 {
        1
    }
}

/// File descriptors. The engine duplicates its own to find out whether any are left.
pub mod os {
    pub use real::os::*;

    /// The same as in the standard library, but a borrowed or owned file descriptor is not a real one.
    pub mod fd {
        use core::marker::PhantomData;

        pub use real::os::fd::{AsRawFd, FromRawFd, RawFd};

        /// A source of a borrowed file descriptor.
        pub trait AsFd {
            /// Borrows the file descriptor.
            fn as_fd(&self) -> BorrowedFd<'_>;
        }

        /// A borrowed file descriptor.
        #[derive(Debug, Clone, Copy, Default)]
        pub struct BorrowedFd<'a>(PhantomData<&'a ()>);

        impl BorrowedFd<'_> {
            /// Duplicates the file descriptor. That fails if the running node's process has none left.
            pub fn try_clone_to_owned(&self) -> real::io::Result<OwnedFd> {
                let is_scarce = crate::simulated::is_scarce();
                if is_scarce { Err(real::io::ErrorKind::Other.into()) } else { Ok(OwnedFd(())) }
            }
        }

        impl AsRawFd for BorrowedFd<'_> {
            fn as_raw_fd(&self) -> RawFd {
                0
            }
        }

        /// A file descriptor that closes when it is dropped.
        #[derive(Debug)]
        pub struct OwnedFd(());

        impl AsRawFd for OwnedFd {
            fn as_raw_fd(&self) -> RawFd {
                0
            }
        }
    }
}

/// Threads. While one sleeps, the simulation goes on.
pub mod thread {
    pub use real::thread::*;

    /// Starts no thread, as on a system that has none left: a simulated socket belongs to the thread of its run.
    #[derive(Debug, Default)]
    pub struct Builder;

    impl Builder {
        /// Creates the builder.
        pub fn new() -> Self {
            Self
        }

        /// Has no effect.
        pub fn name(self, _: real::string::String) -> Self {
            self
        }

        /// Fails.
        pub fn spawn(self, _: impl FnOnce()) -> real::io::Result<()> {
            Err(real::io::ErrorKind::WouldBlock.into())
        }
    }

    /// Sleeps on the simulation's clock.
    pub fn sleep(span: super::time::Duration) {
        super::simulated::sleep(span);
    }
}

/// Hashing. The `RandomState` of this module gets its keys from the simulation. A `HashMap` without a named
/// hasher still gets real random keys.
pub mod hash {
    pub use real::hash::{BuildHasher, BuildHasherDefault, DefaultHasher, Hash, Hasher};

    /// Builds hashers with random keys. Each hasher has another key, so a `HashMap` cannot use this type.
    #[derive(Debug, Clone, Default)]
    pub struct RandomState;

    impl RandomState {
        /// Creates the builder.
        pub fn new() -> Self {
            Self
        }
    }

    impl BuildHasher for RandomState {
        type Hasher = DefaultHasher;

        fn build_hasher(&self) -> DefaultHasher {
            let mut hasher = DefaultHasher::new();
            hasher.write_u64(super::simulated::draw());
            hasher
        }
    }
}
