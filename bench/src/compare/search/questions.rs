//! Times the requests that commands and the dashboard make, through all of their pages, and checks the answers.

use std::time::{Instant, SystemTime, UNIX_EPOCH};

use hyper::Method;
use serde_json::{Value, json};

use super::fill::{BATCHES, DEAD, History, PER_KEY, TENANTS};
use crate::BoxError;
use crate::compare::outcome::{Outcome, Spread};
use crate::compare::replay::Operator;

/// The number of deliveries that commands show.
const SHOWN: i64 = 50;
/// The dashboard's ranges, each with its length and step in seconds.
const RANGES: [(&str, u64, u64); 6] = [
    ("15m", 900, 15),
    ("1h", 3_600, 60),
    ("6h", 21_600, 360),
    ("24h", 86_400, 1_440),
    ("7d", 604_800, 10_800),
    ("30d", 2_592_000, 43_200),
];

enum Question {
    /// Lists of deliveries, by their queries.
    Lists(Vec<String>),
    /// The first request of a list or a count that shows its progress, by its path.
    Step(String),
    /// A plan, by its route and its filter.
    Plan(&'static str, Value),
    /// Traffic, by its query.
    Traffic(String),
}

/// Asks each question three times, and notes the median and the longest time of all.
pub(super) async fn ask(
    operator: &Operator,
    history: History,
    outcome: &mut Outcome,
) -> Result<(), BoxError> {
    // A delivery with two events, from the start of the day six days ago.
    let n = ((history.days - 7).max(0) * history.each_day / BATCHES + 1) * BATCHES;
    let key = n / PER_KEY;
    let list = |query: String| Question::Lists(vec![query]);
    let of_tenant = ((history.deliveries() + TENANTS - 1) / TENANTS).min(SHOWN);
    let mut questions = vec![
        (
            "failures".to_owned(),
            Question::Lists(vec!["retrying=true".into(), "state=dead".into()]),
            Some(DEAD),
        ),
        (
            "replay_dead_plan".into(),
            Question::Plan("replays", json!({"state": "dead"})),
            Some(DEAD),
        ),
        (
            "erase_key_plan".into(),
            Question::Plan("erasures", json!({"ordering_key": format!("key-{key}")})),
            Some(PER_KEY),
        ),
        ("list_id".into(), list(format!("id=event-{n}")), Some(1)),
        (
            "list_key".into(),
            list(format!("key=key-{key}")),
            Some(PER_KEY),
        ),
        (
            "list_dead_by_error".into(),
            list("state=dead&error=nothing".into()),
            Some(0),
        ),
        (
            "list_newest".into(),
            list("errors=true".into()),
            Some(SHOWN),
        ),
        (
            "list_tenant".into(),
            list("tenant=tenant-0".into()),
            Some(of_tenant),
        ),
        (
            "search_event_id".into(),
            list(format!("exact=event-{n}")),
            Some(1),
        ),
        (
            "search_event_id_in_batch".into(),
            list(format!("exact=second-{n}")),
            Some(1),
        ),
        (
            "search_key".into(),
            list(format!("exact=key-{key}")),
            Some(PER_KEY),
        ),
        (
            "search_handlers_key".into(),
            list(format!("exact=own-{key}")),
            Some(PER_KEY),
        ),
        (
            "search_tenant".into(),
            list("exact=tenant-0".into()),
            Some(of_tenant),
        ),
        (
            "search_nothing".into(),
            list("exact=nothing".into()),
            Some(0),
        ),
        (
            "overview_all".into(),
            Question::Traffic("step=1d".into()),
            Some(history.deliveries()),
        ),
    ];
    let now = SystemTime::now().duration_since(UNIX_EPOCH)?.as_secs();
    for (name, length, step) in RANGES {
        let after =
            uuid::Uuid::from_u128(u128::from((now / step * step - length + step) * 1000) << 80);
        questions.push((
            format!("overview_{name}"),
            Question::Traffic(format!("step={step}s&after={after}")),
            None,
        ));
    }
    let at = |days_ago: u64| {
        uuid::Uuid::from_u128(u128::from((now / 86_400 - days_ago) * 86_400_000) << 80)
    };
    let (oldest, second) = (at(history.days as u64 - 1), at(history.days as u64 - 2));
    questions.push((
        "list_dates".into(),
        list(format!("after={oldest}&before={second}")),
        Some(SHOWN),
    ));
    for (name, query) in [
        ("status", "status=422"),
        ("error", "error=422"),
        ("field", "pointer=id&equals=1"),
    ] {
        questions.push((
            format!("step_{name}"),
            Question::Step(format!("deliveries?limit={SHOWN}&{query}")),
            None,
        ));
    }
    for (name, query) in [
        ("all", ""),
        ("event", "event=issues"),
        ("dead", "state=dead"),
    ] {
        questions.push((
            format!("step_count_{name}"),
            Question::Step(format!("delivery-count?{query}")),
            None,
        ));
    }
    // These go through every day, because only the oldest deliveries match.
    for (name, query) in [("whole_status", "status=4xx"), ("whole_error", "error=422")] {
        questions.push((name.into(), list(query.into()), Some(DEAD)));
    }
    let mut longest = 0.0_f64;
    for (name, question, expected) in questions {
        let mut times = Vec::new();
        for _ in 0..3 {
            let began = Instant::now();
            let found = question.count(operator).await?;
            times.push(began.elapsed().as_secs_f64() * 1e3);
            let is_right = expected.is_none_or(|expected| expected == found);
            outcome.check(
                "every answer is right",
                is_right,
                format!("{name} found {found}, not {expected:?}"),
            );
        }
        let times = Spread::new(times);
        outcome.ours.figure(&format!("{name}_ms"), times.median);
        longest = longest.max(times.max);
    }
    outcome.ours.figure("longest_answer_ms", longest);
    Ok(())
}

impl Question {
    /// The number of deliveries in the answer.
    async fn count(&self, operator: &Operator) -> Result<i64, BoxError> {
        match self {
            Self::Lists(queries) => {
                let mut found = 0;
                for query in queries {
                    let items = |page: &Value| page["items"].as_array().map_or(0, Vec::len) as i64;
                    found += pages(
                        operator,
                        &format!("deliveries?limit={SHOWN}&{query}"),
                        SHOWN,
                        items,
                    )
                    .await?
                    .min(SHOWN);
                }
                Ok(found)
            }
            Self::Step(path) => operator
                .call(Method::GET, path, &json!({}))
                .await
                .map(|_| 0),
            Self::Plan(route, filter) => {
                let plan = operator
                    .call(
                        Method::POST,
                        route,
                        &json!({"filter": filter, "plan": true}),
                    )
                    .await?;
                Ok(plan["deliveries"].as_i64().unwrap_or(-1))
            }
            Self::Traffic(query) => {
                let rows = |page: &Value| page["sources"].as_array().cloned().unwrap_or_default();
                let received = |page: &Value| {
                    rows(page)
                        .iter()
                        .filter_map(|row| row["deliveries"].as_i64())
                        .sum()
                };
                pages(operator, &format!("traffic?{query}"), i64::MAX, received).await
            }
        }
    }
}

/// Adds up `count` of each page, until there is no further page or the sum has reached `most`.
async fn pages(
    operator: &Operator,
    path: &str,
    most: i64,
    count: impl Fn(&Value) -> i64,
) -> Result<i64, BoxError> {
    let (mut sum, mut cursor) = (0, String::new());
    loop {
        let page = operator
            .call(Method::GET, &format!("{path}{cursor}"), &json!({}))
            .await?;
        sum += count(&page);
        match page["next"].as_str() {
            Some(next) if sum < most => cursor = format!("&cursor={next}"),
            _ => return Ok(sum),
        }
    }
}
