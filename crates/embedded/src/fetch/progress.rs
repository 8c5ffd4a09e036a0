//! Tells the user how the download is going.

use std::io::{self, IsTerminal, Write};
use std::time::{Duration, Instant};

/// The shortest time between two progress lines.
const INTERVAL: Duration = Duration::from_secs(2);

/// Shows a line to the user. A service gets it in its log, so that the log keeps its format.
pub(super) fn report(line: &str) {
    // This crate's own tests simulate many downloads, which would look like real ones in the output of `cargo test`.
    if cfg!(test) && std::env::var_os("HOOKGATE_TEST_PROGRESS").is_none() {
        return;
    }

    let mut stderr = io::stderr();
    if !stderr.is_terminal() && tracing::enabled!(tracing::Level::INFO) {
        tracing::info!("{line}");
    } else {
        // `cargo test` would capture and hide the output of `eprintln!`.
        let _ = writeln!(stderr, "{line}");
    }
}

/// Reports the progress of one transfer: at its start, at intervals and at its end.
pub(super) struct Progress {
    total: Option<u64>,
    last_report: Option<Instant>,
}

impl Progress {
    pub(super) fn new(total: Option<u64>) -> Self {
        Self {
            total: total.filter(|total| *total > 0),
            last_report: None,
        }
    }

    pub(super) fn update(&mut self, received: u64) {
        if let Some(line) = self.next_line(received, Instant::now()) {
            report(&line);
        }
    }

    fn next_line(&mut self, received: u64, now: Instant) -> Option<String> {
        let is_due = self.last_report.is_none_or(|last| now - last >= INTERVAL);
        if !is_due && self.total != Some(received) {
            return None;
        }
        self.last_report = Some(now);

        Some(match self.total {
            Some(total) => format!(
                "Downloading Postgres: {}% of {}",
                received * 100 / total,
                megabytes(total)
            ),
            None => format!("Downloading Postgres: {}", megabytes(received)),
        })
    }
}

fn megabytes(bytes: u64) -> String {
    format!("{:.1} MB", bytes as f64 / 1e6)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lines_appear_at_the_start_at_intervals_and_at_the_end() {
        let start = Instant::now();
        let later = start + INTERVAL;
        let mut progress = Progress::new(Some(12_000_000));

        assert_eq!(
            progress.next_line(1, start).unwrap(),
            "Downloading Postgres: 0% of 12.0 MB"
        );
        assert_eq!(progress.next_line(3_000_000, start), None);
        assert_eq!(
            progress.next_line(6_000_000, later).unwrap(),
            "Downloading Postgres: 50% of 12.0 MB"
        );
        assert_eq!(
            progress.next_line(12_000_000, later).unwrap(),
            "Downloading Postgres: 100% of 12.0 MB"
        );
    }

    #[test]
    fn without_a_length_the_received_size_is_shown() {
        assert_eq!(
            Progress::new(None)
                .next_line(1_500_000, Instant::now())
                .unwrap(),
            "Downloading Postgres: 1.5 MB"
        );
    }
}
