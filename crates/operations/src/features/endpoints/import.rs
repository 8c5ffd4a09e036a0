//! `endpoints import`: sends the lines of a file in batches. A line that is refused does not stop the others.

use serde_json::json;

use super::api::{Effect, EndpointOutcome, EndpointRequest, EndpointsChanged, EndpointsRequest, MOST_AT_ONCE};
use crate::api::LARGEST_BULK_BODY;
use crate::terminal::format::text;
use crate::terminal::{Client, Exit, Failure, Screen};

pub(super) async fn run(screen: Screen, client: &Client, content: &str) -> Result<Exit, Failure> {
    let numbered = (1_usize..).zip(content.trim_start_matches('\u{feff}').lines());
    let mut lines = numbered.filter(|(_, line)| !line.trim().is_empty()).peekable();
    let mut outcomes: Vec<(usize, serde_json::Value)> = Vec::new();
    let (mut created, mut changed, mut unchanged, mut refused) = (0, 0, 0, 0);
    let mut note = |number: usize, outcome: &EndpointOutcome| {
        match outcome.endpoint.as_ref().map(|endpoint| &endpoint.result) {
            Some(Effect::Created) => created += 1,
            Some(Effect::Unchanged) => unchanged += 1,
            Some(Effect::Changed | Effect::Unknown(_)) => changed += 1,
            None => {
                refused += 1;
                screen.line(format!("Line {number} is refused: {}", text(&outcome.problem)));
            }
        }
        if screen.json {
            outcomes.push((number, json!(outcome)));
        }
    };
    while lines.peek().is_some() {
        let mut numbers = Vec::new();
        let mut endpoints = Vec::new();
        let mut bytes = 0;
        while endpoints.len() < MOST_AT_ONCE
            && bytes < LARGEST_BULK_BODY / 2
            && let Some((number, line)) = lines.next()
        {
            match parse(line) {
                Ok(request) => {
                    bytes += line.len();
                    numbers.push(number);
                    endpoints.push(request);
                }
                Err(why) => note(number, &EndpointOutcome { name: String::new(), endpoint: None, problem: Some(why) }),
            }
        }
        let answer = client.post::<EndpointsChanged>("endpoints/bulk", &EndpointsRequest { endpoints }).await?;
        for (number, outcome) in numbers.into_iter().zip(&answer.items) {
            note(number, outcome);
        }
    }
    screen.line(format!("Endpoints: {created} created, {changed} changed, {unchanged} unchanged, {refused} refused."));
    outcomes.sort_by_key(|(number, _)| *number);
    let items: Vec<_> = outcomes.into_iter().map(|(_, outcome)| outcome).collect();
    screen.value(&json!({ "items": items, "refused": refused }));
    Ok(if refused == 0 { Exit::Done } else { Exit::No })
}

/// Serde's own error could quote a secret.
fn parse(line: &str) -> Result<EndpointRequest, String> {
    serde_json::from_str(line).map_err(|error| {
        format!(
            "it is wrong at column {}: write a JSON object with `name`, and any of `tenant`, `metadata`, `secret`, \
             `overlap` and `repair`",
            error.column()
        )
    })
}
