//! A model test of operations. It runs *histories*, sequences of what senders and operators do, against `hookgate`
//! processes, a Postgres and a bucket. After each step it compares what happened with a plain ledger.
//!
//! `actions/` has the steps, `invariants.rs` the rules, and `search.rs` draws histories and shrinks those that fail.
//! docs/contributing/reliability/operations.md lists the environment variables.

#![allow(clippy::unwrap_used, reason = "this is a test")]

mod actions;
mod bucket;
mod completeness;
mod database;
mod destination;
mod fault;
mod file;
mod gateway;
mod history;
mod invariants;
mod ledger;
mod provider;
mod queue;
mod search;
mod wire;

use hookgate_testkit::{postgres, s3};
mod world;

use std::str::FromStr;
use std::sync::LazyLock;
use std::time::Duration;

use history::History;

/// Reads the variable `HOOKGATE_OPERATIONS_{name}`.
fn setting<T: FromStr>(name: &str) -> Option<T> {
    let name = format!("HOOKGATE_OPERATIONS_{name}");
    let text = std::env::var(&name).ok()?;
    Some(
        text.parse()
            .unwrap_or_else(|_| panic!("{name} can't be {text:?}")),
    )
}

/// How long to wait for something that must happen. Only a failing history waits that long.
fn patience() -> Duration {
    Duration::from_secs(setting("PATIENCE").unwrap_or(120))
}

/// Histories are written as blocking code, each on its own thread. Their clients share this runtime.
static RUNTIME: LazyLock<tokio::runtime::Runtime> = LazyLock::new(|| {
    tokio::runtime::Builder::new_multi_thread()
        .worker_threads(2)
        .enable_all()
        .build()
        .unwrap()
});

#[test]
fn random_histories_keep_the_invariants() {
    match setting::<String>("HISTORY") {
        Some(text) => passes(&text, &[]),
        None => search::run(),
    }
}

/// Runs one history. A refusal breaks no invariant, so `effects` names what must really have happened.
fn passes(text: &str, effects: &[&str]) {
    let history = History::parse(text);
    let ran = history.run(patience());
    if let Some((step, fault)) = ran.fault {
        panic!("at step {} of `{history}`:\n{fault}", step + 1);
    }
    for effect in effects {
        assert!(
            ran.tally.contains_key(effect),
            "`{history}` never had the effect {effect:?}: {:?}",
            ran.tally
        );
    }
}

/// What each written history shows, its steps, and the effects that it must have.
const WRITTEN: &[(&str, &str, &[&str])] = &[
    (
        "erasures and holds mean the same by a key",
        "refuse cus_10 acct_10; outage; send cus_2 acct_1; hold acct_1; erase cus_1; erase cus_2; unhold; erase acct_1",
        &["spooled", "erased", "kept for a hold", "released"],
    ),
    (
        "retention and routing come from the configuration in force",
        "send; age 40d; second bare; reload events; rollback; send cus_1 acct_1 ok invoice.created; retention 7d; confirm",
        &["rolled back", "expired"],
    ),
    (
        "work survives a rename and a restore",
        "dump; batch; text; restore; send cus_1 acct_1 rejected; refuse; second twin; rename; send; send; duplicate",
        &[
            "restored",
            "renamed",
            "sent to the old name",
            "released",
            "rows outlived a restore",
        ],
    ),
    (
        "a running gateway puts its key and its file back into a restored database",
        "seal; reload events; dump overnight; reload events; restore away; send cus_1 acct_1 ok invoice.created; restore open",
        &[
            "new data key",
            "restored under a gateway",
            "spooled",
            "restarted after a restore",
        ],
    ),
    (
        "a copy of the database takes nothing, and a rolled back release stays nowhere in force",
        "seal; drill; rollout raised stopped mistyped",
        &["drilled", "taken back", "rolled back under a gateway"],
    ),
    (
        "a committed message arrives once, through a restart, a restore and an erasure",
        "publish cus_1 ok rollback; publish cus_2 rejected stopped; dump; publish; restore; publish; duplicate; erase cus_1; duplicate",
        &[
            "publishing rolled back",
            "published",
            "published again",
            "restored",
            "erased",
        ],
    ),
    (
        "a released event takes the place of its receipt",
        "listen; refuse; send; release; pause books; refuse; send; release; resume; refuse cus_2 acct_10; \
         send cus_2 acct_10; age 10d; release",
        &["released", "listened"],
    ),
    (
        "what is uncertain or stuck waits for a person",
        "command lost rejected query; replay; approve; worker off; send; age 3h",
        &["approved", "status was red"],
    ),
    (
        "a proxied request is sent once for each approval",
        "proxied lost large; proxied-decide; dump; proxied-again 0 lost; proxied-again; restore; proxied-again; \
         proxied-decide; proxied-again; proxied lost; age 10d; proxied-decide confirm; proxied-again; proxied-again 1",
        &[
            "proxied",
            "proxied request kept back",
            "proxied request decided",
            "restored",
        ],
    ),
    (
        "each run of a large refund waits for its own approval",
        "command lost ok tool; duplicate; approve; command ok ok large; duplicate; replay; dump; approve; replay 0 force; approve; restore",
        &["approved to start"],
    ),
    (
        "what a script skipped or failed arrives once it is mended",
        "script picky; batch cus_1 cus_2 flaky; script broken; text; batch cus_2 cus_10 ok overlapping; rollback",
        &[
            "skipped by a script",
            "status was red",
            "rolled back",
            "programs run",
            "rows written",
        ],
    ),
    (
        "events keep their keys and their order when forwards begin and cease to send many at once",
        "send cus_1 acct_1 rejected; batching; pause all; send; send cus_10 acct_10 rejected; send cus_2 acct_1 flaky; \
         batch cus_1 cus_2 flaky; resume; replay 1 force; batching off; replay-dead",
        &["batching changed", "effects"],
    ),
    (
        "an endpoint's events outlive its URL, its deletion and a restore",
        "customer; dump; customer feed-customers.b cus_2 rejected; endpoint; outage cus_1 crash; restore; pause all; \
         customer; endpoint feed-customers.a delete; resume; customer; duplicate 1; erase cus_1",
        &[
            "sent to an endpoint in an outage",
            "endpoint changed",
            "restored",
            "duplicates",
            "erased",
        ],
    ),
    (
        "a tenant that is read from events can be paused and erased",
        "pause tenant:cus_1; send; text; outage cus_1 crash; resume; hold cus_2; send cus_2; erase tenant:cus_1",
        &["paused", "erased", "kept for a hold"],
    ),
    (
        "a deleted tenant loses what no hold keeps, and can come back",
        "customer feed-customers.b cus_1 rejected; pause tenant:a; customer; customer feed-customers.a cus_2; hold cus_2; \
         delete-tenant; customer; delete-tenant tenant:b keep",
        &["tenant deleted", "erased", "kept for a hold"],
    ),
    (
        "a lane keeps its keys and its order in every broker",
        "queue redis; queue-away; queue nats; queue-away; queue rabbitmq; queue-away; queue kafka; queue-away; replay 0 force",
        &["effects"],
    ),
    (
        "the bucket log outlives a gateway and its disk",
        "failover cus_1 replaced; bucket-away stopped both",
        &[
            "spooled",
            "started during an outage",
            "sent without the bucket",
            "refused with both away",
        ],
    ),
    (
        "the archive keeps, gives back and erases",
        "send cus_2 acct_10; send; expire crash-manifest; hold cus_2; erase acct_10; erase cus_1; restore-day; \
         replay 0 force",
        &[
            "crashed while archiving",
            "kept for a hold",
            "erased in the archive",
            "restored from the archive",
            "replayed",
        ],
    ),
    (
        "a repaired event takes its old place, fetched or resent",
        "method resend; lose; send; pause books; lose; send; repair cursor outage; late; resume; lose; send; method fetch",
        &[
            "resent into the intake log",
            "marked out of order",
            "came after its repair",
            "repaired on command",
            "fetched",
        ],
    ),
    (
        "a late event that died is still marked when it runs again, though its lane was forgotten",
        "lose cus_1 acct_10 rejected; send cus_1 acct_10; age 3h",
        &["marked out of order"],
    ),
    (
        "a late event is marked though the newer one is in the archive",
        "buckets; lose; send; expire calm",
        &["archived", "marked out of order"],
    ),
    (
        "what a restore loses comes back under its key",
        "dump; send; lose; late; lose cus_2; restore; method resend; restore",
        &["came late", "fetched", "resent", "rows outlived a restore"],
    ),
    (
        "repair brings back nothing that was erased or has expired",
        "send cus_2; refuse cus_2; erase cus_2; send; retention 7d; confirm; lose; age 10d; repair 400d; \
         rename; lose",
        &["erased", "expired", "fetched", "found nothing missing"],
    ),
];

/// Each history's gateways poll all the time, so more histories at once would overload a slow machine.
const WRITTEN_AT_ONCE: usize = 4;

/// Runs every third of the written histories, from this one on. A history spends much of its time waiting for timeouts and for
/// background tasks, so several run at once, however few threads the test harness has.
fn third_passes(first: usize) {
    let third: Vec<_> = WRITTEN.iter().skip(first).step_by(3).collect();
    for histories in third.chunks(WRITTEN_AT_ONCE) {
        std::thread::scope(|scope| {
            for (name, text, effects) in histories {
                let thread = std::thread::Builder::new().name((*name).to_owned());
                thread
                    .spawn_scoped(scope, move || passes(text, effects))
                    .unwrap();
            }
        });
    }
}

#[test]
fn written_histories_keep_the_invariants() {
    third_passes(0);
}

#[test]
#[ignore = "slow: .ci/long slow"]
fn the_other_written_histories_keep_the_invariants() {
    (1..3).for_each(third_passes);
}
