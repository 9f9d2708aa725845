//! Tables with a job in each row and a library in each column. Every run has fresh processes.
//!
//! `--rows A,B` and `--peers A,B` choose by key. `--rounds N` and `--millis N` set the number of runs and the
//! measured time of each. `--pool FILE` adds the rounds of earlier runs of the bench (`pool.rs`).

use crate::job::{Job, Library, Sink, Source, Traffic, Trips};
use crate::options::{is_chosen, rounds};
use crate::pool::Pool;
use crate::process::{Child, end_with_parent};
use crate::system::{give_way, peak_resident_kib, pin};
use crate::table::{figure, median, ratios, row, table};

/// A key, a heading, and the settings of a library. A cell shows the setting with the best median.
pub struct Column<'a>(pub &'a str, pub &'a str, pub &'a [&'a dyn Library]);

/// A key, a label, a job, and what to show of it. Neighbours with the same job share their runs.
pub struct Row<'a>(pub &'a str, pub &'a str, pub Job, pub Show);

#[derive(Clone, Copy)]
pub enum Show {
    /// Thousand records a second.
    Rate,
    /// Microseconds of a round trip, or of a quiet peer's delay.
    P50,
    P99,
    /// The peak memory of a sender of messages in MiB, with the setting that has the best rate.
    SenderMemory,
}

/// The results of one run, in the order of [`Show`].
pub type Run = [f64; 4];

pub struct Contest<'a> {
    pub name: &'a str,
    pub unit: &'a str,
    pub rounds: usize,
    pub columns: &'a [Column<'a>],
    /// Keys of columns. For each, a column is added with the ratio of the first to it.
    pub versus: &'a [&'a str],
    pub rows: &'a [Row<'a>],
}

impl Contest<'_> {
    /// Plays a role, if this contest gave it.
    pub fn play(&self, role: &[&str]) {
        let &[name, row, column, setting, end, endpoint] = role else { return };
        if name != self.name {
            return;
        }
        let [row, column, setting] = [row, column, setting].map(|index| index.parse::<usize>().unwrap());
        play_end(self.rows[row].2, self.columns[column].2[setting], end, endpoint);
    }

    /// Measures the table, and prints it.
    pub fn print(&self) {
        print_together(std::slice::from_ref(self));
    }

    fn chosen_columns(&self) -> Vec<usize> {
        (0..self.columns.len()).filter(|&column| is_chosen("--peers", self.columns[column].0)).collect()
    }

    /// Returns an empty series for each job of the chosen rows.
    fn plan(&self) -> Vec<Series> {
        let is_wanted =
            |&row: &usize| is_chosen("--tables", self.name) && is_chosen("--rows", self.rows[row].0);
        let rows: Vec<usize> = (0..self.rows.len()).filter(is_wanted).collect();
        let series = |rows: &[usize]| {
            let job = self.rows[rows[0]].2;
            Series {
                rows: rows.to_vec(),
                rounds: Pool::rounds_of_this_run(rounds(self.rounds.max(job.rounds_min))),
                rounds_done: 0,
                entrants: self.entrants(job),
            }
        };
        rows.chunk_by(|&one, &next| self.rows[one].2 == self.rows[next].2).map(series).collect()
    }

    /// Returns the settings of the chosen columns that can do a job.
    fn entrants(&self, job: Job) -> Vec<Entrant> {
        let mut entrants = Vec::new();
        for column in self.chosen_columns() {
            let settings = self.columns[column].2.iter().enumerate();
            let able = settings.filter(|(_, library)| {
                library.supports(job)
                    && (library.can_spin() || !job.spins)
                    && (library.has_ipc() || !job.is_ipc)
            });
            entrants.extend(able.map(|(setting, _)| Entrant { column, setting, runs: Vec::new() }));
        }
        entrants
    }

    /// Runs every entrant once. Each round starts with another one.
    fn measure_round(&self, series: &mut Series) {
        let (row, count) = (series.rows[0], series.entrants.len());
        for step in series.rounds_done..series.rounds_done + count {
            let Entrant { column, setting, runs } = &mut series.entrants[step % count];
            let [row_text, column, setting] = [row, *column, *setting].map(|index| index.to_string());
            runs.push(run(self.rows[row].2, |end, endpoint| {
                Child::start(&[self.name, &row_text, &column, &setting, end, endpoint])
            }));
        }
        series.rounds_done += 1;
    }

    /// Adds this run's rounds to the pool, and replaces them with all that the pool has.
    fn merge_with(&self, pool: &mut Pool, measured: &mut [Series]) {
        for Series { rows, entrants, .. } in measured {
            for Entrant { column, setting, runs } in entrants {
                let (row, column) = (self.rows[rows[0]].0, self.columns[*column].0);
                *runs = pool.merge(&format!("{}/{row}/{column}/{setting}", self.name), runs);
            }
        }
    }

    fn print_table(&self, measured: &[Series]) {
        let columns = self.chosen_columns();
        let Some(&first) = columns.first() else { return };
        let Column(_, subject, settings) = self.columns[first];
        let rivals = || columns[1..].iter().filter(|&&column| self.versus.contains(&self.columns[column].0));
        let tries_bulk = settings.iter().any(|it| it.is_bulk());
        let mut head = vec![self.unit.to_owned()];
        head.extend(columns.iter().map(|&column| self.columns[column].1.to_owned()));
        head.extend(rivals().map(|&rival| format!("{subject} ÷ {}", self.columns[rival].1)));
        head.extend(tries_bulk.then(|| format!("bulk set-up for {subject}")));
        table(self.name, &head.iter().map(String::as_str).collect::<Vec<_>>(), || {
            for Series { rows, entrants, .. } in measured {
                for &index in rows {
                    let Row(_, label, _, show) = self.rows[index];
                    let values = |column| Some(best(entrants, column, show)?.values(show));
                    let cells = columns.iter().map(|&column| Some(figure(median(&values(column)?))));
                    let ratios = rivals().map(|&rival| Some(ratios(&values(first)?, &values(rival)?)));
                    let bulk = best(entrants, first, show)
                        .map(|it| if settings[it.setting].is_bulk() { "yes" } else { "no" }.to_owned());
                    let cells = cells.chain(ratios).chain(tries_bulk.then_some(bulk));
                    row(label, cells.map(Option::unwrap_or_default));
                }
            }
        });
    }
}

/// Measures several tables in passes over all their rows, and then prints them.
///
/// A machine can be slow for minutes. The passes spread each row's rounds over the whole time, so that a slow period
/// meets a few rounds of every row, which the median ignores, instead of all rounds of one.
pub fn print_together(contests: &[Contest]) {
    let mut plans: Vec<_> = contests.iter().map(Contest::plan).collect();
    let passes = plans.iter().flatten().map(|series| series.rounds).max().unwrap_or(0);
    for pass in 0..passes {
        if passes > 1 {
            eprintln!("pass {} of {passes}", pass + 1);
        }
        for (contest, plan) in contests.iter().zip(&mut plans) {
            for series in plan.iter_mut().filter(|series| series.is_due(pass, passes)) {
                contest.measure_round(series);
            }
        }
    }
    let mut pool = Pool::of_options();
    for (contest, plan) in contests.iter().zip(&mut plans) {
        if let Some(pool) = &mut pool {
            contest.merge_with(pool, plan);
        }
        contest.print_table(plan);
    }
}

/// All runs of one job.
struct Series {
    /// The indices of the rows that show it.
    rows: Vec<usize>,
    rounds: usize,
    rounds_done: usize,
    entrants: Vec<Entrant>,
}

impl Series {
    /// Spaces the rounds evenly: with 5 rounds and 25 passes, one is due in every fifth pass.
    fn is_due(&self, pass: usize, passes: usize) -> bool {
        self.rounds_done * passes <= pass * self.rounds
    }
}

struct Entrant {
    column: usize,
    setting: usize,
    runs: Vec<Run>,
}

impl Entrant {
    /// Returns one figure of each round.
    fn values(&self, show: Show) -> Vec<f64> {
        self.runs.iter().map(|run| run[show as usize]).collect()
    }
}

/// Plays one end of a job, in a process that [`run`] has started.
pub fn play_end(job: Job, library: &dyn Library, end: &str, endpoint: &str) {
    end_with_parent();
    if job.is_pinned {
        pin(0);
    }
    if end == "flooder" {
        give_way();
    }
    match end {
        "server" => library.serve(job, Sink::new(job)),
        "asker" => library.ask(job, endpoint, &mut Trips::new(job)),
        "quiet" => library.stream(job, endpoint, Source::quiet(job)),
        _ => library.stream(job, endpoint, Source::busy(job)),
    }
}

/// Runs a job once. `start` gets the name of an end and an endpoint, and starts a process that calls [`play_end`].
pub fn run(job: Job, start: impl Fn(&str, &str) -> Child) -> Run {
    let mut server = start("server", "");
    let endpoints = server.line("listening");
    let (first, last) = endpoints.split_once(' ').unwrap_or((&endpoints, &endpoints));
    let mut sender_kib = 0;
    let ([rate], [p50, p99]) = match job.traffic {
        Traffic::Bursts | Traffic::Singles => {
            let sender = start("sender", first);
            let rate = server.numbers("rate");
            sender_kib = peak_resident_kib(sender.id());
            (rate, [0.0; 2])
        }
        Traffic::Closed(_) | Traffic::Open(_) => {
            let mut asker = start("asker", first);
            (asker.numbers("rate"), asker.numbers("times"))
        }
        Traffic::Flood { flooders, .. } => {
            let _quiet = start("quiet", last);
            server.line("quiet");
            let flooders: Vec<Child> = (0..flooders).map(|_| start("flooder", first)).collect();
            let rate = server.numbers("rate");
            drop(flooders);
            (rate, server.numbers("times"))
        }
    };
    [rate / 1e3, p50 * 1e6, p99 * 1e6, sender_kib as f64 / 1024.0]
}

/// Returns the best setting of a column.
fn best(entrants: &[Entrant], column: usize, show: Show) -> Option<&Entrant> {
    let cost = |entrant: &Entrant| match show {
        Show::Rate | Show::SenderMemory => -median(&entrant.values(Show::Rate)),
        Show::P50 | Show::P99 => median(&entrant.values(show)),
    };
    let settings = entrants.iter().filter(|entrant| entrant.column == column);
    settings.min_by(|one, other| cost(one).total_cmp(&cost(other)))
}
