//! The `--count` option of commands that cancel or move many jobs.

#[derive(Debug, clap::Args)]
pub(crate) struct JobCount {
    /// The number of jobs that you expect; if it is off by more than 10%, nothing is changed
    #[arg(long, value_name = "N")]
    count: Option<u32>,
}

impl JobCount {
    /// A command may need several requests to process all jobs. Send the count only with the first: later requests see
    /// only the remaining jobs, so the count would not match.
    pub(crate) fn expected(&self) -> Option<i64> {
        self.count.map(i64::from)
    }
}
