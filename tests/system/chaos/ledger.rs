//! Counts requests, responses, processed events and injected faults. The soak test prints the counts at the end.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Mutex;
use std::time::{Duration, Instant};

use crate::Profile;

/// The statistics of a test run: counters sorted by section and name, and the longest time in which no webhook was
/// acknowledged.
#[derive(Debug, Default)]
pub(crate) struct Ledger {
    counts: Mutex<BTreeMap<(&'static str, String), u64>>,
    complaints: Mutex<Vec<String>>,
    outage: Mutex<Outage>,
    took: Mutex<Duration>,
}

#[derive(Debug, Default)]
struct Outage {
    acknowledged: Option<Instant>,
    longest: Duration,
}

impl Ledger {
    pub(crate) fn count(&self, section: &'static str, name: impl Into<String>) {
        self.add(section, name, 1);
    }

    pub(crate) fn add(&self, section: &'static str, name: impl Into<String>, n: u64) {
        *self
            .counts
            .lock()
            .expect("no panic")
            .entry((section, name.into()))
            .or_default() += n;
    }

    /// Records that the gateway violated one of the guarantees under test.
    pub(crate) fn complain(&self, of: String) {
        self.complaints.lock().expect("no panic").push(of);
    }

    pub(crate) fn complaints(&self) -> Vec<String> {
        self.complaints.lock().expect("no panic").clone()
    }

    /// Records that a webhook was acknowledged, to track the longest gap between acknowledgements.
    pub(crate) fn acknowledged(&self) {
        let mut outage = self.outage.lock().expect("no panic");
        let now = Instant::now();
        if let Some(before) = outage.acknowledged.replace(now) {
            outage.longest = outage.longest.max(now - before);
        }
    }

    pub(crate) fn took(&self, time: Duration) {
        *self.took.lock().expect("no panic") = time;
    }

    /// Counts selected messages in the gateways' logs. These messages report problems that leave no row in the
    /// database, such as a job result that was refused because its worker had lost the claim.
    pub(crate) fn read_logs(&self, logs: Vec<PathBuf>) {
        const TOLD: [(&str, &str); 8] = [
            (
                "attempt.fenced",
                "results of workers taken for dead, refused",
            ),
            ("worker.rescued", "rescues"),
            ("claim.stray", "claims that nobody knew of, handed back"),
            (r#"step.failed step="settle""#, "settles tried again"),
            (r#"step.failed step="claim""#, "looks for work that failed"),
            (r#"step.failed step="record""#, "batches not recorded"),
            ("worker.grace_over", "stops that had to cut handlers off"),
            (": panic place=", "panics, of handlers too"),
        ];
        for log in logs {
            let text = std::fs::read_to_string(log).unwrap_or_default();
            for (sign, meaning) in TOLD {
                self.add("gateways", meaning, text.matches(sign).count() as u64);
            }
        }
    }

    /// Formats the soak test's statistics as a Markdown table.
    pub(crate) fn render(&self, profile: Profile) -> String {
        let took = self.took.lock().expect("no panic").as_secs();
        self.add("run", "seed", profile.seed);
        self.add("run", "seconds of faults", profile.lasts.as_secs());
        self.add("run", "seconds until all was at rest", took);
        let text = self.table();
        let longest = self.outage.lock().expect("no panic").longest;
        text + &format!(
            "| faults | longest time without an acknowledgement | {:.1} s |\n",
            longest.as_secs_f64()
        )
    }

    /// Formats the counters as a Markdown table, one row for each.
    pub(crate) fn table(&self) -> String {
        let mut text = "\n| | | |\n| --- | --- | ---: |\n".to_owned();
        for ((section, name), n) in self.counts.lock().expect("no panic").iter() {
            text += &format!("| {section} | {name} | {n} |\n");
        }
        text
    }
}
