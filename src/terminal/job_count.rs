//! The `--count` option of commands that cancel or move many jobs.

use serde_json::Value;

#[derive(Debug, clap::Args)]
pub(crate) struct JobCount {
    /// The number of jobs that you expect; if it is off by more than a tenth, nothing changes
    #[arg(long, value_name = "N")]
    count: Option<u32>,
}

impl JobCount {
    /// Returns `request` with a `count` field if `--count` was given. Otherwise the field is omitted, because older
    /// gateways refuse it.
    ///
    /// A command may need several requests to process all jobs. Add the count only to the first: later requests see
    /// only the remaining jobs, so the count would not match.
    pub(crate) fn added_to(&self, request: &Value) -> Value {
        let mut request = request.clone();
        if let Some(count) = self.count {
            request["count"] = count.into();
        }
        request
    }
}
