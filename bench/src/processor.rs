//! Reads CPU time and memory use from Linux's `/proc`.

use std::collections::BTreeMap;
use std::time::Duration;

/// The kernel's unit of processor time (`USER_HZ`), on every architecture that we build for.
const TICK: Duration = Duration::from_millis(10);

/// A process, and its processor time so far.
#[derive(Debug, Clone, Default)]
pub(crate) struct Process {
    pub(crate) name: String,
    pub(crate) parent: u32,
    /// The time of all its threads.
    pub(crate) own: Duration,
    /// The time of its children that have ended and were waited for.
    pub(crate) ended_children: Duration,
}

impl Process {
    /// Reads `/proc/PID/stat`. The name in it may contain spaces and parentheses.
    fn read(pid: u32) -> Option<Self> {
        let stat = std::fs::read_to_string(format!("/proc/{pid}/stat")).ok()?;
        let (name, rest) = stat.split_once('(')?.1.rsplit_once(')')?;
        let fields: Vec<&str> = rest.split_ascii_whitespace().collect();
        let parent = fields.get(1)?.parse().ok()?;
        Some(Self {
            name: name.to_owned(),
            parent,
            own: ticks(&fields, 11, 2),
            ended_children: ticks(&fields, 13, 2),
        })
    }
}

/// All processes by their ids.
pub(crate) fn processes() -> BTreeMap<u32, Process> {
    let entries = std::fs::read_dir("/proc")
        .into_iter()
        .flatten()
        .filter_map(Result::ok);
    let pids = entries.filter_map(|entry| entry.file_name().to_str()?.parse::<u32>().ok());
    pids.filter_map(|pid| Some((pid, Process::read(pid)?)))
        .collect()
}

/// A process's command line, with a NUL after each argument.
pub(crate) fn arguments_of(pid: u32) -> String {
    String::from_utf8_lossy(&std::fs::read(format!("/proc/{pid}/cmdline")).unwrap_or_default())
        .into_owned()
}

/// The processor time of a process with all its threads so far, or zero if the kernel does not report it.
pub(crate) fn process_cpu_time(pid: u32) -> Duration {
    Process::read(pid).unwrap_or_default().own
}

/// The processor time of a process's children that have ended and were waited for.
pub(crate) fn exited_children_cpu_time(pid: u32) -> Duration {
    Process::read(pid).unwrap_or_default().ended_children
}

/// Returns the CPU time of a process and its children, both running and exited. Given Postgres' main process, this
/// covers the whole server.
pub(crate) fn process_tree_cpu_time(pid: u32) -> Duration {
    // A child that ends during the listing would be counted twice or not at all.
    loop {
        let ended = exited_children_cpu_time(pid);
        let living: Duration = processes()
            .values()
            .filter(|it| it.parent == pid)
            .map(|it| it.own)
            .sum();
        if exited_children_cpu_time(pid) == ended {
            return process_cpu_time(pid) + ended + living;
        }
    }
}

/// Resident memory in bytes, or zero if the kernel does not report it.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Memory {
    pub(crate) now: u64,
    /// The peak resident memory so far, in bytes.
    pub(crate) peak: u64,
    /// The part of `now` that no file backs, and so not the program's code.
    pub(crate) anonymous: u64,
}

pub(crate) fn memory_of(pid: u32) -> Memory {
    let status = std::fs::read_to_string(format!("/proc/{pid}/status")).unwrap_or_default();
    let bytes = |name: &str| {
        let line = status
            .lines()
            .find_map(|line| line.strip_prefix(name))
            .unwrap_or_default();
        line.split_ascii_whitespace()
            .next()
            .and_then(|kb| kb.parse::<u64>().ok())
            .unwrap_or_default()
            << 10
    };
    Memory {
        now: bytes("VmRSS:"),
        peak: bytes("VmHWM:"),
        anonymous: bytes("RssAnon:"),
    }
}

/// The number of a process's threads, or zero if the kernel does not report it.
pub(crate) fn threads_of(pid: u32) -> usize {
    std::fs::read_dir(format!("/proc/{pid}/task")).map_or(0, Iterator::count)
}

/// The processor time of the whole machine so far.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Machine {
    /// The time in programs and in the kernel for them, without interrupts.
    pub(crate) programs: Duration,
    /// The time that the hypervisor withheld.
    pub(crate) stolen: Duration,
}

pub(crate) fn machine_cpu_time() -> Machine {
    let stat = std::fs::read_to_string("/proc/stat").unwrap_or_default();
    // The fields are cpu, user, nice, system, idle, iowait, irq, softirq and steal.
    let fields: Vec<&str> = stat
        .lines()
        .next()
        .unwrap_or_default()
        .split_ascii_whitespace()
        .collect();
    Machine {
        programs: ticks(&fields, 1, 3),
        stolen: ticks(&fields, 8, 1),
    }
}

/// The load average of the last minute, which shows whether other programs are running.
pub(crate) fn load_average() -> f64 {
    let text = std::fs::read_to_string("/proc/loadavg").unwrap_or_default();
    text.split_ascii_whitespace()
        .next()
        .and_then(|first| first.parse().ok())
        .unwrap_or(0.0)
}

/// The number of processors and their model.
pub(crate) fn machine() -> String {
    let info = std::fs::read_to_string("/proc/cpuinfo").unwrap_or_default();
    let model = info
        .lines()
        .find_map(|line| line.strip_prefix("model name"))
        .unwrap_or(": unknown processor");
    let count = std::thread::available_parallelism().map_or(1, usize::from);
    format!("{count} × {}", model.trim_start_matches([' ', '\t', ':']))
}

/// Returns the sum of `count` fields, of which the first is `at`.
fn ticks(fields: &[&str], at: usize, count: usize) -> Duration {
    let ticks: u64 = fields
        .iter()
        .skip(at)
        .take(count)
        .filter_map(|field| field.parse::<u64>().ok())
        .sum();
    TICK.mul_f64(ticks as f64)
}
