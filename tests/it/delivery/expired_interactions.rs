//! Tests that a slash command that can no longer be answered runs only if someone wants that.

use std::time::Duration;

use hookgate::{
    Batch, BatchContext, BatchEvent, Context, Handler, HandlerError, OnFailure, Order, Raw,
    Running, on,
};
use serde_json::json;
use sqlx::PgPool;
use uuid::Uuid;

use crate::support::destination::Destination;
use crate::support::eventually::eventually;
use crate::support::gateway::{SLACK_SECRET, Signed, start};
use crate::support::operator::{command, post};
use crate::support::postgres::database;
use crate::support::recording_handler::{failing_first, recording_handler};
use crate::support::rows::{count, deliveries};
use crate::support::work::{execute, make_jobs_due, number, unfinished};

fn slack(more: &str) -> String {
    format!("[source.slack]\nprovider = 'slack'\nsecrets = ['{SLACK_SECRET}']\n{more}")
}

fn forward(name: &str, to: &str, options: &str) -> String {
    format!("[[forward]]\nname = '{name}'\nfrom = 'slack'\nto = '{to}'\n{options}\n")
}

async fn send(gateway: &Running, request: Signed) {
    let response = request.send(gateway.ingest_addr().unwrap()).await;
    assert_eq!(response.status, 200);
}

async fn run(gateway: &Running, words: &str) -> String {
    let (code, output) = command(gateway, words).await;
    assert_eq!(code, Some(0), "{output}");
    output
}

async fn set_paused(gateway: &Running, is_paused: bool) {
    let action = if is_paused { "pause" } else { "resume" };
    run(gateway, &format!("{action} --source slack")).await;
}

async fn let_two_hours_pass(pool: &PgPool) {
    let update = "update hookgate.deliveries set received_at = received_at - interval '2 hours'";
    execute(pool, update).await;
}

/// The outcomes of a handler's attempts, oldest first.
async fn outcomes(pool: &PgPool, handler: &str) -> String {
    let query = "select coalesce(string_agg(a.outcome, ' ' order by a.delivery, a.attempt), '')
                   from hookgate.attempts a
                   join hookgate.subscriptions s on s.id = a.subscription
                   join hookgate.handlers h on h.id = s.handler
                  where h.name = $1";
    let reading = sqlx::query_scalar(query).bind(handler);
    reading.fetch_one(pool).await.unwrap()
}

fn batch_handler() -> Handler {
    async fn succeed(_: &[BatchEvent<Raw>], _: &mut BatchContext) -> Result<(), HandlerError> {
        Ok(())
    }
    let handler = on("slack", &["*"]).name("batch").order(Order::Lane);
    handler.run_batch(Batch::new(), succeed)
}

#[tokio::test]
async fn an_old_command_is_dead_for_every_kind_of_handler_until_it_is_replayed() {
    let database = database().await;
    let pool = database.pool().await;
    let application = Destination::answering(&[]).await;
    let handlers = forward("app", &application.url(), "sign = 'none'")
        + "[[pull]]\nname = 'worker'\nfrom = 'slack'\n";
    let halting = on("slack", &["*"])
        .name("halting")
        .order(Order::Lane)
        .on_failure(OnFailure::Halt);
    let rust_handlers = vec![recording_handler(halting).0, batch_handler()];
    let gateway = start(&database, &slack(&handlers), rust_handlers).await;

    set_paused(&gateway, true).await;
    send(&gateway, Signed::slack_message("Ev1")).await;
    send(&gateway, Signed::slack_command("1")).await;
    send(&gateway, Signed::slack_message("Ev2")).await;
    let_two_hours_pass(&pool).await;
    send(&gateway, Signed::slack_command("2")).await;
    set_paused(&gateway, false).await;

    for handler in ["app", "halting", "batch"] {
        let expected = "ok permanent ok ok".to_owned();
        eventually(handler, expected, async || outcomes(&pool, handler).await).await;
    }
    let claim = json!({"claim": Uuid::now_v7(), "max": 10});
    let (_, claimed) = post(&gateway, "pull/worker/claim", claim).await;
    assert_eq!(claimed["jobs"].as_array().unwrap().len(), 3, "{claimed}");
    assert_eq!(outcomes(&pool, "worker").await, "permanent");
    assert_eq!(
        count(&pool, "dead where error like '%its user saw no reaction%'").await,
        4
    );
    assert_eq!(count(&pool, "breakers where state <> 'closed'").await, 0);

    run(&gateway, "replay --source slack --state dead").await;
    for handler in ["app", "halting", "batch"] {
        let expected = "ok permanent ok ok ok".to_owned();
        eventually(handler, expected, async || outcomes(&pool, handler).await).await;
    }
    let claim = json!({"claim": Uuid::now_v7()});
    let (_, claimed) = post(&gateway, "pull/worker/claim", claim).await;
    assert_eq!(claimed["jobs"][0]["event_type"], "/deploy", "{claimed}");
    gateway.shutdown().await;
}

#[tokio::test]
async fn an_old_command_runs_if_its_handler_is_meant_to_be_late() {
    let database = database().await;
    let pool = database.pool().await;
    let application = Destination::answering(&[]).await;
    let url = application.url();
    let forwards = [
        forward("archive", &database.url(), "table = 'public.archive'"),
        forward("delayed", &url, "sign = 'none'\ndelay = '2h'"),
        forward("patient", &url, "sign = 'none'\ngive_up_after = '1d'"),
        forward("approved", &url, "sign = 'none'\nhold_when = 'always'"),
    ];
    let gateway = start(&database, &slack(&forwards.concat()), vec![]).await;

    set_paused(&gateway, true).await;
    send(&gateway, Signed::slack_command("1")).await;
    let_two_hours_pass(&pool).await;
    execute(&pool, "update hookgate.jobs set due = now()").await;
    set_paused(&gateway, false).await;

    eventually("one is held", 1, async || count(&pool, "holds").await).await;
    let hold = number(&pool, "select id from hookgate.holds").await;
    run(&gateway, &format!("held approve {hold} --reason wanted")).await;
    eventually("all have ended", 0, async || unfinished(&pool).await).await;
    for handler in ["archive", "delayed", "patient", "approved"] {
        assert_eq!(outcomes(&pool, handler).await, "ok", "{handler}");
    }
    gateway.shutdown().await;
}

#[tokio::test]
async fn an_old_command_is_retried_only_if_it_is_under_way_or_was_replayed() {
    async fn deploy(_: Raw, cx: &mut Context) -> Result<(), HandlerError> {
        cx.step("build", async |_| Ok(())).await?;
        if cx.attempt() == 1 {
            return Err(HandlerError::because("the cluster is down").retry_after(WAIT));
        }
        Ok(())
    }
    const WAIT: Duration = Duration::from_secs(300);

    let database = database().await;
    let pool = database.pool().await;
    let named = |name| on("slack", &["*"]).name(name);
    let failure = || HandlerError::because("down").retry_after(WAIT);
    let handlers = vec![
        named("steps").run(deploy),
        failing_first(named("snoozes"), 1, || HandlerError::snooze(WAIT)).0,
        failing_first(named("fails"), 1, failure).0,
        failing_first(named("long"), 1, failure).0,
        failing_first(named("replayed"), 1, failure).0,
    ];
    let gateway = start(&database, &slack(""), handlers).await;
    send(&gateway, Signed::slack_command("1")).await;
    eventually("all have run", 5, async || count(&pool, "attempts").await).await;

    let_two_hours_pass(&pool).await;
    let lengthen = "update hookgate.attempts set started_at = started_at - interval '2 hours'
                     where subscription = (select s.id from hookgate.subscriptions s
                                             join hookgate.handlers h on h.id = s.handler where h.name = 'long')";
    execute(&pool, lengthen).await;
    let delivery = &deliveries(&pool).await[0].id;
    run(&gateway, &format!("replay {delivery} --handler replayed")).await;
    make_jobs_due(&pool).await;

    eventually("all have ended", 0, async || unfinished(&pool).await).await;
    for (handler, expected) in [
        ("steps", "failed ok"),
        ("snoozes", "snoozed ok"),
        ("fails", "failed permanent"),
        ("long", "failed ok"),
        ("replayed", "failed ok"),
    ] {
        assert_eq!(outcomes(&pool, handler).await, expected, "{handler}");
    }
    gateway.shutdown().await;
}
