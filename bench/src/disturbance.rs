//! Watches what else uses the processors during a measurement: other programs, and the hypervisor.
//!
//! The fields of `/proc` are described in <https://man7.org/linux/man-pages/man5/proc_pid_stat.5.html> and
//! <https://man7.org/linux/man-pages/man5/proc_stat.5.html>.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::mpsc::{RecvTimeoutError, Sender, channel};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use serde::Serialize;

use crate::BoxError;
use crate::processor::{self, Machine, Process};

/// The most processors that other programs may use on average.
const QUIET: f64 = 0.1;
/// The most that they may use over [`BURST`] samples. A burst spoils a round or a p99, and hides in a long average.
const QUIET_IN_BURST: f64 = 0.4;
const BURST: usize = 3;
const SAMPLE: Duration = Duration::from_secs(1);

/// What a measurement had to share. Each figure is a number of processors.
#[derive(Debug, Clone, Copy, Serialize)]
pub(crate) struct Disturbance {
    /// Whether other programs stayed within their limits. The hypervisor has no part in this.
    pub(crate) valid: bool,
    others: f64,
    others_in_worst_burst: f64,
    /// The time for which the hypervisor ran something else while this machine had work.
    stolen: f64,
}

impl Disturbance {
    /// `samples` are at least two.
    fn from_samples(samples: &[Sample]) -> Self {
        // The sum falls when a process ends whose parent is not counted.
        let others = |span: &[Sample]| -> Duration {
            span.windows(2)
                .map(|pair| pair[1].others.saturating_sub(pair[0].others))
                .sum()
        };
        let length = |span: &[Sample]| {
            span[span.len() - 1]
                .at
                .duration_since(span[0].at)
                .max(SAMPLE)
        };
        let (first, last) = (&samples[0], &samples[samples.len() - 1]);
        // Programs in other containers show only in the machine's total.
        let busy = last.machine.programs.saturating_sub(first.machine.programs);
        let unseen = busy.saturating_sub(last.all.saturating_sub(first.all));
        let mean = (others(samples) + unseen).div_duration_f64(length(samples));
        let bursts = samples
            .windows(BURST + 1)
            .map(|span| others(span).div_duration_f64(length(span)));
        let worst = bursts.fold(mean, f64::max);
        Self {
            valid: mean <= QUIET && worst <= QUIET_IN_BURST,
            others: mean,
            others_in_worst_burst: worst,
            stolen: last
                .machine
                .stolen
                .saturating_sub(first.machine.stolen)
                .div_duration_f64(length(samples)),
        }
    }
}

impl fmt::Display for Disturbance {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self {
            valid,
            others,
            others_in_worst_burst: worst,
            stolen,
        } = self;
        let (verdict, remedy) = if *valid {
            ("valid", "")
        } else {
            ("NOT VALID", ": stop them and run it again")
        };
        write!(
            f,
            "{verdict:<12}other programs used {others:.2} CPUs, {worst:.2} in the worst {BURST} s{remedy}"
        )?;
        write!(f, "; the hypervisor took {stolen:.2} CPUs")
    }
}

/// Takes samples on a thread of its own, until it is ended or dropped.
#[derive(Debug)]
pub(crate) struct Watch {
    stop: Sender<()>,
    sampling: JoinHandle<Vec<Sample>>,
}

impl Watch {
    pub(crate) fn start() -> Self {
        let (stop, stopped) = channel();
        let mut family = Family::new(&processor::processes(), std::process::id());
        let mut samples = vec![Sample::now(&mut family)];
        let sampling = std::thread::spawn(move || {
            loop {
                let goes_on = stopped.recv_timeout(SAMPLE) == Err(RecvTimeoutError::Timeout);
                samples.push(Sample::now(&mut family));
                if !goes_on {
                    return samples;
                }
            }
        });
        Self { stop, sampling }
    }

    pub(crate) fn end(self) -> Result<Disturbance, BoxError> {
        drop(self.stop);
        Ok(Disturbance::from_samples(
            &self
                .sampling
                .join()
                .map_err(|_| "the watch for other programs panicked")?,
        ))
    }
}

/// Runs a measurement, and prints its disturbance below its results.
pub(crate) async fn watched(
    measurement: impl Future<Output = Result<(), BoxError>>,
) -> Result<(), BoxError> {
    let watch = Watch::start();
    let measured = measurement.await;
    println!("{}", watch.end()?);
    measured
}

/// Processor times so far.
#[derive(Debug, Clone, Copy)]
struct Sample {
    at: Instant,
    machine: Machine,
    /// Of every process that `/proc` shows.
    all: Duration,
    /// Of those that are not the benchmark's.
    others: Duration,
}

impl Sample {
    fn now(family: &mut Family) -> Self {
        let processes = processor::processes();
        Self {
            at: Instant::now(),
            machine: processor::machine_cpu_time(),
            all: processes
                .values()
                .map(|process| process.own + process.ended_children)
                .sum(),
            others: cpu_time_of_others(&processes, family, works_for_us),
        }
    }
}

/// Whether a process that is not our descendant does the benchmark's work. The kernel's threads write its files, and a
/// Postgres server leaves its parent, but has the benchmark's folder among its arguments.
fn works_for_us(pid: u32, process: &Process) -> bool {
    let ours = std::process::id();
    let folders = [
        format!("/hookgate-bench-{ours}/"),
        format!("/hookgate-bench-cluster-{ours}/"),
    ];
    let names_our_folder =
        |arguments: String| folders.iter().any(|folder| arguments.contains(folder));
    match process.name.as_str() {
        "kthreadd" => true,
        "postgres" => names_our_folder(processor::arguments_of(pid)),
        _ => false,
    }
}

/// The benchmark's processes and their ancestors.
#[derive(Debug)]
struct Family {
    /// As they were in the last sample. A server's child that outlives it leaves our descendants with all its time.
    ours: Vec<u32>,
    /// As they were at the start. If the shell that started us ends, its parent is no ancestor any more, and the time
    /// of all the children that it ever had would appear at once.
    ancestors: Vec<u32>,
}

impl Family {
    fn new(processes: &BTreeMap<u32, Process>, us: u32) -> Self {
        Self {
            ours: vec![us],
            ancestors: lineage(processes, us).chain([1]).collect(),
        }
    }
}

/// A process, its parent, and so on. The limit is for a cycle, which a pid that is reused during the listing could make.
fn lineage(processes: &BTreeMap<u32, Process>, pid: u32) -> impl Iterator<Item = u32> {
    std::iter::successors(Some(pid), |pid| Some(processes.get(pid)?.parent)).take(64)
}

/// The time of all processes but the benchmark's, those that are `adopted`, and the descendants of both.
fn cpu_time_of_others(
    processes: &BTreeMap<u32, Process>,
    family: &mut Family,
    adopted: impl Fn(u32, &Process) -> bool,
) -> Duration {
    let is_eldest = |process: &Process| {
        processes
            .get(&process.parent)
            .is_none_or(|parent| parent.name != process.name)
    };
    let roots = processes
        .iter()
        .filter(|(pid, process)| is_eldest(process) && adopted(**pid, process));
    let roots: Vec<u32> = roots
        .map(|(pid, _)| *pid)
        .chain(family.ours.drain(..))
        .collect();
    family.ours.extend(
        processes
            .keys()
            .filter(|pid| lineage(processes, **pid).any(|pid| roots.contains(&pid))),
    );
    let others = processes
        .iter()
        .filter(|(pid, _)| !family.ours.contains(pid));
    // Our orphans end as children of an ancestor.
    others
        .map(|(pid, it)| {
            if family.ancestors.contains(pid) {
                it.own
            } else {
                it.own + it.ended_children
            }
        })
        .sum()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A sample for each second, in which others, unseen programs and the hypervisor took these milliseconds.
    fn during(seconds: impl IntoIterator<Item = [u64; 3]>) -> Disturbance {
        let zero = Duration::ZERO;
        let mut sample = Sample {
            at: Instant::now(),
            machine: Machine::default(),
            all: zero,
            others: zero,
        };
        let mut samples = vec![sample];
        for [others, unseen, stolen] in seconds
            .into_iter()
            .map(|second| second.map(Duration::from_millis))
        {
            sample.at += SAMPLE;
            sample.others += others;
            sample.all += SAMPLE + others;
            sample.machine.programs += SAMPLE + others + unseen;
            sample.machine.stolen += stolen;
            samples.push(sample);
        }
        Disturbance::from_samples(&samples)
    }

    #[test]
    fn steady_load_a_burst_or_another_container_invalidates_a_run() {
        assert!(during([[50, 0, 0]; 100]).valid);
        assert!(!during([[200, 0, 0]; 100]).valid);
        assert!(!during([[0, 200, 0]; 100]).valid);
        assert!(!during([[0; 3]; 100].into_iter().chain([[1000, 0, 0]; 2])).valid);
    }

    #[test]
    fn cpu_steal_is_reported_but_does_not_invalidate_a_run() {
        let disturbance = during([[0, 0, 500]; 10]);
        assert!(disturbance.valid && (disturbance.stolen - 0.5).abs() < 1e-9);
    }

    fn process(name: &str, parent: u32, own: u64, ended: u64) -> Process {
        let (own, ended_children) = (Duration::from_secs(own), Duration::from_secs(ended));
        Process {
            name: name.to_owned(),
            parent,
            own,
            ended_children,
        }
    }

    /// The benchmark has the pid 10.
    fn seconds_of_others<const N: usize>(listings: [BTreeMap<u32, Process>; N]) -> [u64; N] {
        let mut family = Family::new(&listings[0], 10);
        listings.map(|all| cpu_time_of_others(&all, &mut family, |_, _| false).as_secs())
    }

    #[test]
    fn exit_of_the_parent_shell_adds_no_background_cpu_time() {
        let (init, terminal) = (
            (1, process("init", 0, 1, 0)),
            (5, process("terminal", 1, 2, 400)),
        );
        let shell = (6, process("sh", 5, 0, 0));
        let before = BTreeMap::from([
            init.clone(),
            terminal.clone(),
            shell,
            (10, process("bench", 6, 9, 0)),
        ]);
        let after = BTreeMap::from([init, terminal, (10, process("bench", 1, 9, 0))]);
        assert_eq!(seconds_of_others([before, after]), [3, 3]);
    }

    #[test]
    fn orphaned_worker_is_not_background_load_but_a_process_reusing_its_pid_is() {
        let with = |more: &[(u32, Process)]| {
            [
                (1, process("init", 0, 1, 0)),
                (10, process("bench", 1, 9, 0)),
            ]
            .iter()
            .chain(more)
            .cloned()
            .collect()
        };
        let serving = with(&[
            (11, process("nginx", 10, 1, 0)),
            (12, process("nginx", 11, 20, 0)),
        ]);
        let (orphaned, reused) = (
            with(&[(12, process("nginx", 1, 20, 0))]),
            with(&[(12, process("cargo", 1, 4, 0))]),
        );
        assert_eq!(
            seconds_of_others([serving, orphaned, with(&[]), reused]),
            [1, 1, 1, 5]
        );
    }

    #[test]
    fn background_cpu_time_excludes_descendants_and_adopted_servers() {
        let processes = BTreeMap::from([
            (1, process("init", 0, 1, 1000)),
            (10, process("bench", 1, 1000, 1000)),
            (11, process("pgbench", 10, 1000, 0)),
            (20, process("postgres", 1, 1000, 1000)),
            (21, process("postgres", 20, 1000, 0)),
            (30, process("cargo", 1, 2, 4)),
            (31, process("rustc", 30, 8, 0)),
        ]);
        let others = cpu_time_of_others(&processes, &mut Family::new(&processes, 10), |pid, _| {
            pid == 20
        });
        assert_eq!(others, Duration::from_secs(15));
    }
}
