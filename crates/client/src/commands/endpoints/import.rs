//! `endpoints import`: sends the endpoints of a file in batches. One that is refused does not stop the others.

mod csv;
mod file;
mod sheet;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;

use hookgate_admin::endpoints::api::{
    Effect, EndpointOutcome, EndpointShown, EndpointsChanged, EndpointsRequest,
    MAX_ENDPOINTS_PER_REQUEST,
};
use hookgate_api::MAX_BULK_BODY_BYTES;
use serde_json::{Map, Value, json};

use crate::format::text;
use crate::{Client, Exit, Failure, Screen, print_stderr};
use file::{Listing, Row};

/// By the number of the line or item.
type Outcomes = BTreeMap<usize, EndpointOutcome>;

pub(super) async fn run(screen: Screen, client: &Client, content: &[u8]) -> Result<Exit, Failure> {
    let Listing {
        unit,
        mut rows,
        notes,
        merges_metadata,
    } = file::read(content)
        .map_err(|why| Failure::no(format!("nothing is imported, because {}", text(&why))))?;
    notes
        .iter()
        .for_each(|note| print_stderr(format!("note: {note}")));
    if merges_metadata {
        let (stored, _) = client
            .list::<EndpointShown>("endpoints", &[], usize::MAX)
            .await?;
        merge_metadata(
            &mut rows,
            stored
                .iter()
                .map(|it| (it.name.clone(), it.metadata.clone()))
                .collect(),
        );
    }

    let mut outcomes = Outcomes::new();
    let sent = send(client, rows, &mut outcomes).await;
    screen.lines(&refusals(unit, &outcomes));
    sent?;
    let done = || {
        outcomes
            .values()
            .filter_map(|outcome| outcome.endpoint.as_ref())
    };
    let created = done()
        .filter(|it| matches!(it.result, Effect::Created))
        .count();
    let unchanged = done()
        .filter(|it| matches!(it.result, Effect::Unchanged))
        .count();
    let (changed, refused) = (
        done().count() - created - unchanged,
        outcomes.len() - done().count(),
    );
    screen.line(format!(
        "Endpoints: {created} created, {changed} changed, {unchanged} unchanged, {refused} refused."
    ));
    let mut bare = done().filter(|it| it.endpoint.secrets.is_empty());
    if let Some(first) = bare.next() {
        screen.line(format!(
            "No secret is set for {} of them, such as {}.",
            bare.count() + 1,
            text(&first.endpoint.name)
        ));
    }
    if screen.json {
        screen
            .value(&json!({ "items": outcomes.values().collect::<Vec<_>>(), "refused": refused }));
    }

    Ok(if refused == 0 { Exit::Done } else { Exit::No })
}

/// Adds the keys that a row leaves out, because the API replaces an endpoint's metadata as a whole.
fn merge_metadata(rows: &mut [Row], mut stored: BTreeMap<String, Map<String, Value>>) {
    for request in rows.iter_mut().filter_map(|(_, row)| row.as_mut().ok()) {
        if let Some(given) = request.metadata.take() {
            let merged = stored.entry(request.name.clone()).or_default();
            merged.extend(given);
            request.metadata = Some(merged.clone());
        }
    }
}

async fn send(client: &Client, rows: Vec<Row>, outcomes: &mut Outcomes) -> Result<(), Failure> {
    let mut rows = rows.into_iter().peekable();
    while rows.peek().is_some() {
        let mut numbers = Vec::new();
        let mut endpoints = Vec::new();
        let mut bytes = 0;
        while endpoints.len() < MAX_ENDPOINTS_PER_REQUEST
            && bytes < MAX_BULK_BODY_BYTES / 2
            && let Some((number, row)) = rows.next()
        {
            match row {
                Ok(request) => {
                    bytes += json!(request).to_string().len();
                    numbers.push(number);
                    endpoints.push(request);
                }
                Err(why) => {
                    outcomes.insert(
                        number,
                        EndpointOutcome {
                            name: String::new(),
                            endpoint: None,
                            problem: Some(why),
                        },
                    );
                }
            }
        }
        let response = client
            .post::<EndpointsChanged>("endpoints/bulk", &EndpointsRequest { endpoints })
            .await?;
        outcomes.extend(numbers.into_iter().zip(response.items.iter().cloned()));
    }

    Ok(())
}

/// A line for each cause, with the first places that have it.
fn refusals(unit: &str, outcomes: &Outcomes) -> Vec<String> {
    const NAMED: usize = 10;
    let mut by_cause = BTreeMap::<String, Vec<usize>>::new();
    for (number, outcome) in outcomes
        .iter()
        .filter(|(_, outcome)| outcome.endpoint.is_none())
    {
        by_cause
            .entry(text(&outcome.problem))
            .or_default()
            .push(*number);
    }

    let mut causes: Vec<_> = by_cause
        .into_iter()
        .map(|(cause, numbers)| (numbers, cause))
        .collect();
    causes.sort();
    let line = |(numbers, cause): (Vec<usize>, String)| {
        let named = numbers
            .iter()
            .take(NAMED)
            .map(usize::to_string)
            .collect::<Vec<_>>()
            .join(", ");
        match numbers.len() {
            1 => format!("{unit} {named} is refused: {cause}"),
            count if count > NAMED => format!(
                "{unit}s {named} and {} more are refused: {cause}",
                count - NAMED
            ),
            _ => format!("{unit}s {named} are refused: {cause}"),
        }
    };
    causes.into_iter().map(line).collect()
}
