//! The `--count` option of commands that cancel or move many jobs.

use serde_json::Value;

#[derive(Debug, clap::Args)]
pub(super) struct JobCount {
    /// The number of jobs that you expect; if it is off by more than a tenth, nothing changes
    #[arg(long, value_name = "N")]
    count: Option<u32>,
}

impl JobCount {
    /// Returns `request` with the count. Without the option the field is left out, because older gateways refuse it.
    /// Only a command's first request has the count: later ones continue with the remaining jobs.
    pub(super) fn added_to(&self, request: &Value) -> Value {
        let mut request = request.clone();
        if let Some(count) = self.count {
            request["count"] = count.into();
        }
        request
    }
}
