//! Tests that lookups read few rows and find what a scan finds, and that indexes get built whatever happens.

use std::io::{Read, Seek, SeekFrom};

use serde_json::{Value, json};
use uuid::Uuid;

use super::History;
use crate::operations::admin::rows;
use crate::support::eventually::eventually;
use crate::support::gateway::{
    Signed, enable_housekeeping, pooled, start, start_receiving, start_with,
};
use crate::support::pgbouncer::before;
use crate::support::plans;
use crate::support::postgres::{database, use_fresh_databases};
use crate::support::work::{execute, number};

const EACH_DAY: i64 = 6_000;

/// The rows of `deliveries` and `attempts` that a plan has read.
fn rows_read(node: &Value) -> f64 {
    let number = |name: &str| node[name].as_f64().unwrap_or_default();
    let table = node["Relation Name"].as_str().unwrap_or_default();
    let counts = table.starts_with("deliveries") || table.starts_with("attempts");
    let own = if counts {
        (number("Actual Rows") + number("Rows Removed by Filter")) * number("Actual Loops")
    } else {
        0.0
    };
    own + node["Plans"]
        .as_array()
        .into_iter()
        .flatten()
        .map(rows_read)
        .sum::<f64>()
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: .ci/long slow"]
async fn lookups_find_the_same_with_indexes_and_read_only_the_nearest_deliveries() {
    let Some((server, _watchdog, database, pool)) = plans::stage().await else {
        return;
    };
    pool.close().await;
    let history = History::on(database, EACH_DAY).await;
    let book = number(
        history.pool(),
        "select min(id)::bigint from hookgate.subscriptions",
    )
    .await as i32;
    for n in [3, 9_000] {
        rows::dead(history.pool(), history.id(n), book).await;
    }
    rows::job(history.pool(), history.id(5), book, 1, "held").await;
    execute(history.pool(), "update hookgate.jobs set failures = 1").await;

    let of_acme: Vec<i64> = (0..12).rev().map(|n| n * 1000 + 7).collect();
    let own = format!("exact={}", history.id(6_500));
    let lists: [(&str, &[i64]); 18] = [
        ("state=dead", &[9_000, 3]),
        ("state=dead&tenant=acme", &[]),
        ("state=pending", &[5]),
        ("retrying=true", &[5]),
        ("held=true", &[5]),
        ("id=evt_6500", &[6_500]),
        ("id=also_6500", &[6_500]),
        ("key=key_3250", &[6_501, 6_500]),
        ("key=inner_6500", &[6_500]),
        ("key=own_3250", &[6_501, 6_500]),
        ("key=evt_6500", &[]),
        ("exact=also_1300", &[1_300]),
        ("exact=own_3250", &[6_501, 6_500]),
        ("exact=key_3&tenant=acme", &[7]),
        (&own, &[6_500]),
        ("exact=acme", &of_acme),
        ("tenant=acme", &of_acme),
        ("source=github", &of_acme),
    ];
    let plans = [
        ("replays", json!({"state": "dead"}), 2),
        ("erasures", json!({"tenant": "acme"}), 12),
    ];
    let log = server.data_folder().join("postgres.log");
    let length = || std::fs::metadata(&log).unwrap().len();
    let read_since = |from: u64| -> f64 {
        let (mut file, mut text) = (std::fs::File::open(&log).unwrap(), String::new());
        file.seek(SeekFrom::Start(from)).unwrap();
        file.read_to_string(&mut text).unwrap();
        plans::plans(&text)
            .iter()
            .map(|(_, plan)| rows_read(plan))
            .sum()
    };
    let ids = |numbers: &[i64]| numbers.iter().map(|n| history.id(*n)).collect::<Vec<_>>();
    // The nearest 5,000 deliveries are counted, and then read, perhaps with the rest of their day.
    let most = 14_000.0;
    let from = length();
    assert_eq!(history.found("id=also_1300").await, ids(&[1_300]));
    assert!(read_since(from) > most, "without indexes, it takes a scan");
    assert_eq!(history.found("tenant=acme").await, ids(&of_acme));
    assert_eq!(history.found("key=own_50").await, ids(&[101, 100]));

    history.maintain().await;
    for (query, numbers) in lists {
        let from = length();
        assert_eq!(history.found(query).await, ids(numbers), "{query}");
        assert!(
            read_since(from) < most,
            "{query} read {} rows",
            read_since(from)
        );
    }
    for (route, filter, deliveries) in plans {
        let from = length();
        assert_eq!(
            history.planned(route, filter.clone()).await,
            deliveries,
            "{filter}"
        );
        assert!(
            read_since(from) < most,
            "{filter} read {} rows",
            read_since(from)
        );
    }
    // An erasure by key also reads the payloads, so there is no limit on its rows.
    let by_key = json!({"ordering_key": "inner_11000"});
    assert_eq!(history.planned("erasures", by_key).await, 1);

    let from = length();
    assert_eq!(history.pages("traffic?step=1h").await.len(), 1);
    assert!(
        read_since(from) < 100.0,
        "traffic read {} rows",
        read_since(from)
    );
    assert_eq!(history.found("exact=acme&limit=5").await, ids(&of_acme));
    history.pool().close().await;
    server.stop().await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn status_and_error_searches_give_the_same_results_before_and_after_indexing() {
    use_fresh_databases();
    enable_housekeeping();
    let history = History::on(database().await, 3_000).await;
    let pool = history.pool();
    let answer = async |n: i64, status: i16, error: Option<&str>| {
        let update =
            sqlx::query("update hookgate.attempts set status = $2, error = $3 where delivery = $1");
        update
            .bind(history.id(n))
            .bind(status)
            .bind(error)
            .execute(pool)
            .await
            .unwrap();
    };
    answer(3, 422, Some("no such plan")).await;
    answer(4, 204, None).await;
    answer(5_990, 404, Some("no such page")).await;
    rows::dead(
        pool,
        history.id(9),
        number(pool, "select min(id)::bigint from hookgate.subscriptions").await as i32,
    )
    .await;
    execute(pool, "update hookgate.dead set error = 'no such worker'").await;
    let check = async |query: &str, numbers: &[i64]| {
        assert_eq!(
            history.found(query).await,
            numbers.iter().map(|n| history.id(*n)).collect::<Vec<_>>(),
            "{query}"
        );
    };
    let check_all = async || {
        check("status=4xx", &[5_990, 3]).await;
        check("status=204", &[4]).await;
        check("error=such&limit=1", &[5_990, 9, 3]).await;
        check("error=such&source=github", &[]).await;
    };
    check_all().await;

    let gateway = start_receiving(&history.database, "").await;
    let built = "select count(*) from pg_index where indisvalid and indexrelid::regclass::text ~ '_(statuses|errors)$'";
    eventually("indexes of attempts", 4, async || number(pool, built).await).await;
    gateway.shutdown().await;
    check_all().await;
    answer(20, 503, None).await;
    check("status=5xx", &[20]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn indexed_search_finds_late_deliveries_and_new_handler_keys_but_no_erased_data() {
    use_fresh_databases();
    enable_housekeeping();
    let history = History::on(database().await, 3_000).await;
    history.maintain().await;
    let late = history.late(100, &[("x-own", "own_50")]).await;
    assert_eq!(history.found("key=late").await, [late]);
    assert_eq!(
        history.found("key=own_50").await,
        [history.id(101), late, history.id(100)]
    );

    // The erasure does what its plan says.
    let filter = json!({"ordering_key": "own_2800"});
    assert_eq!(history.planned("erasures", filter.clone()).await, 2);
    assert_eq!(
        history.post("erasures", json!({"filter": filter})).await.0,
        202
    );
    let gateway = start_receiving(&history.database, "").await;
    let running = "select count(*) from hookgate.erasures where state = 'running'";
    eventually("running erasures", 0, async || {
        number(history.pool(), running).await
    })
    .await;
    gateway.shutdown().await;
    let erased = sqlx::query_scalar(
        "select id from hookgate.deliveries where erased_at is not null order by id",
    );
    let erased: Vec<Uuid> = erased.fetch_all(history.pool()).await.unwrap();
    assert_eq!(erased, [history.id(5_600), history.id(5_601)]);
    assert!(history.found("exact=key_2800").await.is_empty());
    assert_eq!(history.found("exact=evt_5600").await, [history.id(5_600)]);

    // A handler that comes later has keys in hours that were known to lack none.
    let header = sqlx::query("update hookgate.deliveries set headers = $1 where id = $2");
    header
        .bind(rows::headers(&[("x-new", "fresh")]))
        .bind(history.id(20))
        .execute(history.pool())
        .await
        .unwrap();
    let gateway = start(
        &history.database,
        "",
        vec![super::keyed("book", "x-own"), super::keyed("mail", "x-new")],
    )
    .await;
    let range = format!("after={}&before={}", history.id(0), history.id(50));
    let unread = "select count(*) from hookgate.summed_hours where has_unread_keys";
    eventually("hours with unread keys", 4, async || {
        number(history.pool(), unread).await
    })
    .await;
    gateway.shutdown().await;
    assert_eq!(
        history.found(&format!("key=fresh&{range}")).await,
        [history.id(20)]
    );
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "system: needs PgBouncer"]
async fn an_index_build_does_not_block_ingest_and_recovers_from_a_crash() {
    enable_housekeeping();
    use_fresh_databases();
    let history = History::on(database().await, 2_000).await;
    let (pool, table) = (history.pool(), history.table("deliveries", 1));
    let crashed = format!(
        "create index {table}_terms on hookgate.{table} (secret);
         update pg_index set indisvalid = false where indexrelid = 'hookgate.{table}_terms'::regclass"
    );
    execute(pool, &crashed).await;
    // An open transaction that writes to the day makes the build wait.
    let mut writer = pool.begin().await.unwrap();
    let write = sqlx::query("update hookgate.deliveries set secret = 1 where id = $1")
        .bind(history.id(2_500));
    write.execute(&mut *writer).await.unwrap();

    let first = match before(&history.database) {
        Some(through) => start_with(pooled(&through, ""), Vec::new()).await,
        None => start_receiving(&history.database, "").await,
    };
    let waiting = "select count(*) from pg_stat_activity
                    where datname = current_database() and wait_event_type = 'Lock' and query ~ '^(create|drop) index'";
    eventually("waiting builds", 1, async || number(pool, waiting).await).await;
    execute(
        pool,
        "update hookgate.index_builds set reserved_until = '-infinity'",
    )
    .await;
    execute(pool, "insert into hookgate.failing_steps (step, error, is_timeout) values ('indexes', 'earlier', true)")
        .await;
    let second = start_receiving(&history.database, "").await;
    let failing = "select count(*) from hookgate.failing_steps where step = 'indexes'";
    eventually("the second gateway has had its turn", 0, async || {
        number(pool, failing).await
    })
    .await;
    assert_eq!(number(pool, waiting).await, 1);

    history.late(2_100, &[]).await;
    assert_eq!(
        Signed::stripe_event("evt_now", "a.b", "in_1")
            .send(second.ingest_addr().unwrap())
            .await
            .status,
        202
    );
    writer.commit().await.unwrap();
    eventually("indexes", 4, async || history.indexes().await).await;
    let definition = format!(
        "select count(*) from pg_indexes where indexname = '{table}_terms' and indexdef like '% gin %'"
    );
    assert_eq!(number(pool, &definition).await, 1);
    first.shutdown().await;
    second.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_failing_index_build_is_reported_and_the_other_indexes_are_built() {
    use_fresh_databases();
    enable_housekeeping();
    let history = History::on(database().await, 2_000).await;
    execute(
        history.pool(),
        &format!(
            "create view hookgate.{}_terms as select",
            history.table("deliveries", 1)
        ),
    )
    .await;
    let gateway = start_receiving(&history.database, "").await;
    let is_reported = async || {
        history
            .api
            .read("/api/v1/attention")
            .await
            .to_string()
            .contains("can't be indexed")
    };
    eventually("the finding", true, is_reported).await;
    assert_eq!(history.indexes().await, 3);
    gateway.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_erasure_repeats_a_step_during_which_a_delivery_was_recorded_late() {
    use_fresh_databases();
    enable_housekeeping();
    let history = History::on(database().await, 200).await;
    let pool = history.pool();
    let filter = json!({"ordering_key": "late"});
    assert_eq!(
        history.post("erasures", json!({"filter": filter})).await.0,
        202
    );
    // What the drain of an intake log does after it has recorded deliveries. The lock stops the step after its search.
    let mut drain = pool.begin().await.unwrap();
    sqlx::query("update hookgate.erasures set rescans = rescans + 1")
        .execute(&mut *drain)
        .await
        .unwrap();
    let gateway = start_receiving(&history.database, "").await;
    let waiting = "select count(*) from pg_stat_activity
                    where datname = current_database() and wait_event_type = 'Lock' and query like '%hookgate.erasures%'";
    eventually("waiting steps", 1, async || number(pool, waiting).await).await;
    history.late(100, &[]).await;
    drain.commit().await.unwrap();
    let done = "select count(*) from hookgate.erasures where state = 'done'";
    eventually("finished erasures", 1, async || number(pool, done).await).await;
    assert_eq!(
        number(pool, "select erased from hookgate.erasures").await,
        1
    );
    gateway.shutdown().await;
}
