//! What the models of the code with offsets share: seeded sizes, bytes that show their place, and a wire in memory that
//! cuts a stream anywhere.

use std::collections::VecDeque;
use std::io::IoSlice;
use std::sync::{Arc, LazyLock, Mutex, MutexGuard};

use crate::rng::Draws;
use crate::tls::Wire;

pub(crate) struct Dice(Draws);

/// Plays a scene with each seed below this number, or below that in `SEEDS`. A failure shows the seed.
pub(crate) fn with_seeds(seeds: u64, scene: impl Fn(&mut Dice, u64)) {
    for seed in 0..std::env::var("SEEDS").map_or(seeds, |seeds| seeds.parse().unwrap()) {
        println!("seed {seed}");
        scene(&mut Dice(Draws::new(seed)), seed);
    }
}

/// Returns how many cases a costly property gets: all in CI, and otherwise an eighth. `PROPTEST_CASES` overrides that.
pub(crate) fn cases(all: u32) -> u32 {
    if std::env::var_os("CI").is_some() { all } else { all / 8 }
}

impl Dice {
    pub(crate) fn below(&mut self, bound: usize) -> usize {
        self.0.next() as usize % bound
    }

    pub(crate) fn pick<T: Copy>(&mut self, of: &[T]) -> T {
        of[self.below(of.len())]
    }

    /// Returns a size next to one of these thresholds, or that near to it as headers are long, or any below it.
    pub(crate) fn size(&mut self, thresholds: &[usize]) -> usize {
        let threshold = self.pick(thresholds);
        let distance = self.pick(&[1, 24, threshold]);
        let most = threshold + if distance == threshold { 0 } else { distance };
        most.saturating_sub(self.below(if distance == threshold { most } else { 2 * distance } + 1))
    }

    /// Returns so many bytes, at most 3 MiB. They differ from their neighbours and from those of other calls.
    pub(crate) fn text(&mut self, bytes: usize) -> &'static [u8] {
        static TEXT: LazyLock<Vec<u8>> = LazyLock::new(|| {
            let mut draws = Draws::new(0);
            // A prime period shows a shift by any power of two.
            (0..65_521).map(|_| draws.next() as u8).collect::<Vec<_>>().repeat(50)
        });
        &TEXT[self.below(65_521)..][..bytes]
    }

    /// Returns the parts of a record. A few records have as many as they may, and then small ones.
    pub(crate) fn parts(&mut self, thresholds: &[usize]) -> Vec<&'static [u8]> {
        let count = self.pick(&[0, 1, 1, 1, 1, 1, 1, 1, 2, 2, 3, 40, 255]);
        let most = if count > 3 { 4 << 10 } else { usize::MAX };
        let part = |_| {
            let bytes = self.size(thresholds).min(most);
            self.text(bytes)
        };
        (0..count).map(part).collect()
    }
}

/// One direction of a wire.
#[derive(Debug, Default)]
pub(crate) struct Pipe {
    pub(crate) bytes: VecDeque<u8>,
    /// How many more bytes may be written.
    pub(crate) room: usize,
    /// How many of the last bytes have not arrived yet.
    pub(crate) under_way: usize,
    pub(crate) is_closed: bool,
}

impl Pipe {
    pub(crate) fn arrived(&self) -> usize {
        self.bytes.len() - self.under_way
    }
}

/// One end of a wire. Its clones are the same end.
#[derive(Debug, Clone)]
pub(crate) struct Memory([Arc<Mutex<Pipe>>; 2]);

impl Memory {
    /// Returns both ends of a wire that takes any number of bytes.
    pub(crate) fn pair() -> [Self; 2] {
        let [up, down] = [(); 2].map(|()| Arc::new(Mutex::new(Pipe { room: usize::MAX, ..Pipe::default() })));
        [Self([up.clone(), down.clone()]), Self([down, up])]
    }

    pub(crate) fn input(&self) -> MutexGuard<'_, Pipe> {
        self.0[0].lock().unwrap()
    }

    pub(crate) fn output(&self) -> MutexGuard<'_, Pipe> {
        self.0[1].lock().unwrap()
    }
}

impl Wire for Memory {
    fn read(&mut self, into: &mut [u8]) -> Option<usize> {
        assert!(!into.is_empty(), "a socket would answer as at its end");
        let bytes = into.len().min(self.input().arrived());
        self.peek()?;
        std::io::Read::read_exact(&mut self.input().bytes, &mut into[..bytes]).unwrap();
        Some(bytes)
    }

    fn write_slices(&mut self, slices: &[IoSlice<'_>]) -> Option<usize> {
        let mut output = self.output();
        let before = output.room;
        for slice in slices {
            let bytes = slice.len().min(output.room);
            output.bytes.extend(&slice[..bytes]);
            output.room -= bytes;
        }
        (!output.is_closed).then_some(before - output.room)
    }

    fn peek(&mut self) -> Option<usize> {
        let input = self.input();
        (!input.is_closed || !input.bytes.is_empty()).then_some(input.arrived().min(1))
    }
}

/// Returns settings of TLS that trust themselves.
#[cfg(feature = "tls")]
pub(crate) fn tls() -> crate::tls::Tls {
    let own = rcgen::generate_simple_self_signed(["localhost".into()]).unwrap();
    let (chain, key) = (own.cert.pem(), own.signing_key.serialize_pem());
    crate::tls::Tls::new().certificate(&chain, key).unwrap().authorities(chain).unwrap()
}
