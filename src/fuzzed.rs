//! The fuzz target, which runs arbitrary bytes through the steps between HTTP and a handler. The steps are
//! verification, evaluating conditions, building the database rows and decoding the handler's input. Compiled only for
//! the fuzzer and the tests.
//!
//! `tests/long/fuzz/run` generates inputs; the test below runs those in `tests/long/fuzz/seeds`.

use std::sync::{Arc, LazyLock};

use bytes::Bytes;
use chrono::DateTime;
use hookgate_base::headers;
use hookgate_deliver as deliver;
use hookgate_deliver::handler::{Context, FromDelivery, Handler, Raw, on};
use hookgate_providers::{
    ALL, Coding, Headers, Provider, Request, Secret, SignedForm, Unsigned, Verdict, Verified, find,
    sign, verify,
};
use hookgate_receive::arrival::{Arrival, RawRequest, Verification};
use hookgate_store::registry::RoutingTable;
use hookgate_store::sql::config::registry::{Snapshot, SubscriptionRow};
use hookgate_store::sql::queue::jobs::Job;
use hookgate_store::sql::record::NewRows;
use hookgate_store::sql::requests::deliveries::Stored;
use serde_json::{Value, json};
use sqlx::types::Json;
use uuid::Uuid;

const NOW: i64 = 1_764_500_000;
/// A secret whose format is valid for every signature scheme.
const SECRET: &str = "name:whsec_MDEyMzQ1Njc4OTAxMjM0NTY3ODkwMTIz";

/// A fuzzer input, parsed from a request in text form. The first line names the provider and may add two flags.
/// `signed` gives the request a valid signature, and `decoded` makes signatures cover the decoded body.
struct Input<'i> {
    provider: Provider,
    is_signed: bool,
    target: String,
    headers: Headers,
    body: &'i [u8],
}

impl<'i> Input<'i> {
    fn read(bytes: &'i [u8]) -> Option<Self> {
        let blank = bytes.windows(2).position(|pair| pair == b"\n\n")?;
        let mut lines = bytes[..blank].split(|byte| *byte == b'\n');
        let order = String::from_utf8_lossy(lines.next()?);
        let says = |word: &str| order.split(' ').any(|other| other == word);
        let any = order
            .bytes()
            .fold(0, |sum, byte| sum * 31 % ALL.len() + usize::from(byte))
            % ALL.len();
        let provider = *order.split(' ').next().and_then(find).unwrap_or(ALL[any]);
        let signed = if says("decoded") {
            SignedForm::Decoded
        } else {
            provider.signed
        };
        let target = String::from_utf8_lossy(lines.next()?).into_owned();
        let pairs = lines
            .filter_map(|line| line.split_at_checked(line.iter().position(|byte| *byte == b':')?));
        let headers = pairs
            .map(|(name, value)| (String::from_utf8_lossy(name), value[1..].trim_ascii()))
            .collect();
        let provider = Provider { signed, ..provider };
        Some(Self {
            provider,
            is_signed: says("signed"),
            target,
            headers,
            body: &bytes[blank + 2..],
        })
    }

    fn verified(&mut self) -> Option<Verified> {
        let url = format!("https://hooks.example.com{}", self.target);
        let secret = Secret::new(SECRET).ok()?;
        if self.is_signed {
            let headers = &self.headers;
            let body = self.body;
            let unsigned = Unsigned {
                method: "POST",
                url: &url,
                headers,
                body,
                id: "id-1",
                now: NOW,
            };
            let added = sign(&self.provider, &unsigned, &secret).unwrap_or_default();
            self.headers.extend(added.iter());
        }
        let request = Request {
            method: "POST",
            url: &url,
            headers: &self.headers,
            body: self.body,
        };
        match verify(&self.provider, &request, &[secret], NOW) {
            Ok(Verdict::Delivery(verified)) => Some(verified),
            _ => None,
        }
    }
}

/// A routing table with two handlers: a function with its own conditions and ordering key, and a forward.
fn routing_table() -> &'static RoutingTable {
    static TABLE: LazyLock<RoutingTable> = LazyLock::new(|| {
        let when = json!([
            {"any": [{"json": "/id", "exists": true}, {"json": "/a/0/b~1c", "in": [1, "x", true]}, {"header": "x", "prefix": "y"}]},
            {"not": {"json": "/type", "equals": 1.5}},
        ]);
        let own = json!({"when": when, "ordering_key": ["json:/data/id", "form:id"], "version": ["json:/n", "query:n"]});
        let subscription = |id, whole, routing: Value| SubscriptionRow {
            id,
            source: 1,
            handler: format!("h{id}"),
            patterns: vec!["*".to_owned()],
            ordering: "lane".to_owned(),
            routing: Json(serde_json::from_value(routing).unwrap_or_default()),
            weight: 1,
            whole,
            active: true,
        };
        RoutingTable::from_snapshot(Snapshot {
            labels: Vec::new(),
            key_names: Vec::new(),
            generation: 1,
            sources: vec![(
                "x".to_owned(),
                1,
                "standard".to_owned(),
                "park".to_owned(),
                None,
                Some(sqlx::types::Json(vec![
                    "tenant".into(),
                    "json:/account".into(),
                ])),
            )],
            subscriptions: vec![
                subscription(1, false, own),
                subscription(2, true, json!({})),
            ],
        })
    });
    &TABLE
}

fn handler() -> &'static Handler {
    static HANDLER: LazyLock<Handler> = LazyLock::new(|| {
        on("*", &["*"])
            .name("h1")
            .ordering_key(&["json:/data/id"])
            .run(async |_: Raw, _: &mut Context| Ok(()))
    });
    &HANDLER
}

/// Processes the bytes as a request. Returns whether it was authentic.
#[cfg_attr(
    not(fuzzing),
    expect(unreachable_pub, reason = "the fuzzer's crate calls it")
)]
pub fn receive_any(bytes: &[u8]) -> bool {
    let Some(mut input) = Input::read(bytes) else {
        return false;
    };
    if Coding::of(&input.headers).is_none() {
        return false;
    }
    let Some(verified) = input.verified() else {
        return false;
    };
    let wire = RawRequest::new(
        "POST",
        &input.target,
        &input.headers,
        Bytes::copy_from_slice(input.body),
    );
    assert!(
        headers::decode(&wire.headers) == input.headers,
        "headers are kept otherwise"
    );
    let verification = Verification {
        provider: &input.provider,
        verified: &verified,
        secret: 0,
    };
    let mut arrival = Arrival::new(
        (Uuid::from_u128(7), DateTime::UNIX_EPOCH),
        "x".into(),
        wire,
        verification,
    );
    let table = routing_table();
    arrival.find_custom_keys(table);
    arrival.apply_conditions(table);
    let Some(source) = table.source("x") else {
        return false;
    };
    arrival.push_into(&mut NewRows::default(), source, table);

    let row = arrival.delivery_row(source);
    let texts = [
        Some(row.target),
        row.content_type,
        row.provider_id,
        row.event_type,
        row.ordering_key,
    ];
    assert!(
        !texts.into_iter().flatten().any(|text| text.contains('\0')),
        "Postgres has no such text"
    );
    assert!(
        !row.batch
            .is_some_and(|batch| serde_json::json!(batch).to_string().contains("\\u0000")),
        "nor such JSON"
    );
    let stored = Stored {
        id: row.id,
        source: "x".to_owned(),
        provider: input.provider.name.to_owned(),
        received_at: row.received_at,
        target: row.target.to_owned(),
        headers: row.headers.to_vec(),
        body: row.body.to_vec(),
        content_type: row.content_type.map(str::to_owned),
        provider_id: row.provider_id.map(str::to_owned),
        event_type: row.event_type.map(str::to_owned),
        ordering_key: row.ordering_key.map(str::to_owned),
        version: row.version,
        batch: row.batch.cloned(),
        method: row.method.to_owned(),
        tenant: None,
        metadata: None,
        sender: row.sender.cloned().map(sqlx::types::Json),
        origins: Some(row.origins.clone()),
        reused: None,
        object: row.object.clone(),
    };
    for new in arrival.jobs(source, table).take(4) {
        let job = Job {
            seq: Some(1),
            ..new.first_attempt()
        };
        let delivery = deliver::delivery(stored.clone(), &job, handler());
        let from_database = Stored {
            object: std::sync::OnceLock::new(),
            ..stored.clone()
        };
        assert!(
            delivery.object() == deliver::delivery(from_database, &job, handler()).object(),
            "a retry gets the same object as a job that is claimed eagerly"
        );
        let raw = Raw::from_delivery(&delivery);
        assert!(
            raw.is_ok() || delivery.event() > 0 || row.events > 0,
            "whatever came, its bytes can be had"
        );
        let _ = (
            Value::from_delivery(&delivery),
            Vec::<Arc<str>>::from_delivery(&delivery),
        );
    }
    true
}

#[cfg(test)]
mod tests {
    use std::sync::LazyLock;

    use hookgate_providers::ALL;
    use proptest::collection::vec;
    use proptest::prelude::*;
    use proptest::sample::Index;

    use super::receive_any;

    /// Each seed's path and bytes.
    static SEEDS: LazyLock<Vec<(String, Vec<u8>)>> = LazyLock::new(|| {
        let folder = std::fs::read_dir(concat!(
            env!("CARGO_MANIFEST_DIR"),
            "/tests/long/fuzz/seeds"
        ))
        .expect("the seeds");
        let paths = folder.map(|seed| seed.expect("a seed").path());
        paths
            .map(|path| {
                (
                    path.display().to_string(),
                    std::fs::read(&path).expect("readable"),
                )
            })
            .collect()
    });

    #[test]
    fn fuzzer_seeds_verify_only_if_marked_as_signed() {
        for (name, seed) in SEEDS.iter() {
            let is_signed = seed
                .split(|byte| *byte == b'\n')
                .next()
                .is_some_and(|line| line.ends_with(b"signed"));
            assert_eq!(receive_any(seed), is_signed, "{name}");
        }
    }

    proptest! {
        /// Mutates the seeds at random, as a quick substitute for coverage-guided fuzzing. Raise `PROPTEST_CASES` for a
        /// longer run.
        #[test]
        fn no_damage_to_a_seed_makes_any_provider_panic(
            (seed, provider) in any::<(Index, Option<Index>)>(),
            damage in vec((any::<Index>(), 0usize..9, prop_oneof![vec(any::<u8>(), 0..9), "[\\[{\"\\\\u0:,=&%\n-]{1,9}".prop_map(Vec::from)]), 0..6),
        ) {
            let mut bytes = seed.get(&SEEDS).1.clone();
            for (at, length, other) in damage {
                let start = at.index(bytes.len() + 1);
                bytes.splice(start..(start + length).min(bytes.len()), other);
            }
            if let Some(provider) = provider {
                let order = bytes.iter().position(|byte| *byte == b'\n').unwrap_or(bytes.len());
                bytes.splice(..order, format!("{} signed", provider.get(ALL).name).into_bytes());
            }
            receive_any(&bytes);
        }
    }
}
