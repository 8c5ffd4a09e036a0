//! Reads CPU time and memory use from Linux's `/proc`.

use std::time::Duration;

/// The kernel's unit of processor time (`USER_HZ`), on every architecture that we build for.
const TICK: Duration = Duration::from_millis(10);

/// The processor time of a process with all its threads so far, or zero if the kernel does not report it.
pub(crate) fn of_process(pid: u32) -> Duration {
    own(&Stat::of(pid))
}

/// The processor time of a process's children that have ended and were waited for.
pub(crate) fn of_ended_children(pid: u32) -> Duration {
    ticks(&Stat::of(pid).0, 13)
}

/// Returns the CPU time of a process and its children, both running and exited. Given Postgres' main process, this
/// covers the whole server.
pub(crate) fn of_family(pid: u32) -> Duration {
    let parent = pid.to_string();
    let processes = std::fs::read_dir("/proc").into_iter().flatten().filter_map(Result::ok);
    let living = processes
        .filter_map(|entry| entry.file_name().to_str()?.parse().ok())
        .map(Stat::of)
        .filter(|stat| stat.0.get(1) == Some(&parent));
    of_process(pid) + of_ended_children(pid) + living.map(|stat| own(&stat)).sum::<Duration>()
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
        let line = status.lines().find_map(|line| line.strip_prefix(name)).unwrap_or_default();
        line.split_ascii_whitespace().next().and_then(|kb| kb.parse::<u64>().ok()).unwrap_or_default() << 10
    };
    Memory { now: bytes("VmRSS:"), peak: bytes("VmHWM:"), anonymous: bytes("RssAnon:") }
}

/// The number of a process's threads, or zero if the kernel does not report it.
pub(crate) fn threads_of(pid: u32) -> usize {
    std::fs::read_dir(format!("/proc/{pid}/task")).map_or(0, Iterator::count)
}

/// The processor time of the whole machine so far, without idle and I/O waiting time.
pub(crate) fn of_machine() -> Duration {
    let stat = std::fs::read_to_string("/proc/stat").unwrap_or_default();
    let first = stat.lines().next().unwrap_or_default();
    let fields = first.split_ascii_whitespace().skip(1).take(7).enumerate();
    // The fields are user, nice, system, idle, iowait, irq and softirq. Skip idle and iowait.
    let busy = fields.filter(|(at, _)| !matches!(at, 3 | 4)).filter_map(|(_, field)| field.parse::<u32>().ok());
    TICK * busy.sum::<u32>()
}

/// The fields of `/proc/PID/stat` after the program's name. The name itself may contain spaces and parentheses.
struct Stat(Vec<String>);

impl Stat {
    fn of(pid: u32) -> Self {
        let stat = std::fs::read_to_string(format!("/proc/{pid}/stat")).unwrap_or_default();
        let after_name = stat.rsplit_once(')').map_or("", |(_, rest)| rest);
        Self(after_name.split_ascii_whitespace().map(str::to_owned).collect())
    }
}

fn own(stat: &Stat) -> Duration {
    ticks(&stat.0, 11)
}

/// The load average of the last minute, which shows whether other programs are running.
pub(crate) fn load_average() -> f64 {
    let text = std::fs::read_to_string("/proc/loadavg").unwrap_or_default();
    text.split_ascii_whitespace().next().and_then(|first| first.parse().ok()).unwrap_or(0.0)
}

/// The number of processors and their model.
pub(crate) fn machine() -> String {
    let info = std::fs::read_to_string("/proc/cpuinfo").unwrap_or_default();
    let model = info.lines().find_map(|line| line.strip_prefix("model name")).unwrap_or(": unknown processor");
    let count = std::thread::available_parallelism().map_or(1, usize::from);
    format!("{count} × {}", model.trim_start_matches([' ', '\t', ':']))
}

/// Returns the sum of user CPU time (field `at`) and system CPU time (the next field).
fn ticks(fields: &[String], at: usize) -> Duration {
    TICK * fields.iter().skip(at).take(2).filter_map(|field| field.parse::<u32>().ok()).sum::<u32>()
}
