//! `deliveries export`: writes deliveries in full, one JSON value per line, or as rows of a spreadsheet.

mod spreadsheet;

use std::path::PathBuf;

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use futures_util::stream::{self, StreamExt as _};
use hookgate_api::Page;
use hookgate_base::counted;
use hookgate_operations::deliveries::api::{Body, Delivery, DeliverySummary};
use serde_json::json;
use uuid::Uuid;

use crate::commands::filter::Filters;
use crate::{Client, Exit, Failure, archived_days, print_stderr};

/// How many deliveries are read at once.
const CONCURRENT_REQUESTS: usize = 4;

#[derive(Debug, clap::Args)]
#[command(
    after_help = "By default, each line is one delivery in the format of `deliveries show --json`, newest first. It \
                  omits the requests sent to destinations (`sent`), credentials and signatures, and has the \
                  complete body in `body.base64`. An erased delivery has `erased_at` instead of `body.base64`.\n\n\
                  If the file name ends in .csv or .tsv, the file is a spreadsheet with one row per delivery."
)]
pub(crate) struct Export {
    #[command(flatten)]
    filters: Filters,
    /// The file to write to, instead of standard output
    #[arg(short, long, value_name = "FILE")]
    output: Option<PathBuf>,
}

pub(super) async fn run(client: &Client, args: &Export) -> Result<Exit, Failure> {
    let separator = args
        .output
        .as_deref()
        .map_or(Ok(None), spreadsheet::separator_for)?;
    let mut out: Box<dyn std::io::Write + Send> = match &args.output {
        Some(file) => Box::new(std::io::BufWriter::new(
            std::fs::File::create(file).map_err(unwritten)?,
        )),
        None => Box::new(std::io::stdout()),
    };
    if let Some(note) = args
        .output
        .as_deref()
        .and_then(hookgate_base::git_ignore::payloads)
    {
        print_stderr(format!("note: {note}"));
    }
    if let Some(separator) = separator {
        writeln!(out, "{}", spreadsheet::header(separator)).map_err(unwritten)?;
    }

    // Build the filters once, because `--since` is relative to the current time. If they were rebuilt for each page,
    // the start of the time range would move forward, and the export would miss the oldest deliveries.
    let filters = args.filters.filter().query();
    let written = write_records(client, &filters, separator, out).await;
    if let Some(file) = &args.output {
        print_stderr(match &written {
            Ok(count) => format!(
                "{} in {}",
                counted(*count, "delivery is", "deliveries are"),
                file.display()
            ),
            Err(_) => format!("The export failed, so {} is incomplete.", file.display()),
        });
    }

    written?;
    archived_days::mention(client, &filters).await;
    Ok(Exit::Done)
}

/// Writes every matching delivery, and returns how many there were.
async fn write_records(
    client: &Client,
    filters: &[(&'static str, String)],
    separator: Option<&str>,
    mut out: Box<dyn std::io::Write + Send>,
) -> Result<i64, Failure> {
    let mut cursor = None;
    let mut count = 0;
    loop {
        let mut query = filters.to_vec();
        query.push(("limit", "200".to_owned()));
        query.extend(cursor.take().map(|cursor: String| ("cursor", cursor)));
        let page = client
            .get::<Page<DeliverySummary>>("deliveries", &query)
            .await?;
        let ids = page.items.iter().map(|item| item.id);
        let mut records = stream::iter(ids)
            .map(|id| record(client, id, separator))
            .buffered(CONCURRENT_REQUESTS);
        while let Some(delivery) = records.next().await {
            writeln!(out, "{}", delivery?).map_err(unwritten)?;
            count += 1;
        }
        cursor = page.next.clone();
        if cursor.is_none() {
            break;
        }
    }

    out.flush().map_err(unwritten)?;
    Ok(count)
}

fn unwritten(error: std::io::Error) -> Failure {
    Failure::no(format!("the deliveries cannot be written: {error}"))
}

/// Fetches a delivery and formats it as a row, or without a separator as JSON with the complete body.
async fn record(client: &Client, id: Uuid, separator: Option<&str>) -> Result<String, Failure> {
    let delivery = client
        .get::<Delivery>(&format!("deliveries/{id}"), &[])
        .await?;
    if let Some(separator) = separator {
        return Ok(spreadsheet::row(&delivery, separator));
    }

    let mut line = json!(delivery);
    if delivery.summary.erased_at.is_none() {
        let base64 = BASE64_STANDARD.encode(client.bytes(&format!("deliveries/{id}/body")).await?);
        let Body {
            size,
            content_type,
            sha256,
            parsed,
            ..
        } = &delivery.body;
        line["body"] = json!({"size": size, "content_type": content_type, "sha256": sha256, "parsed": parsed, "base64": base64});
    }
    Ok(line.to_string())
}
