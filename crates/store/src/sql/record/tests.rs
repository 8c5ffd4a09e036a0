use sqlx::{AssertSqlSafe, Row};

use super::*;
use hookgate_testkit::postgres::database;

/// Planning takes longer than recording, so Postgres must settle on one plan. That also runs for thousands of events.
#[tokio::test]
async fn one_plan_serves_all_batches_and_does_not_compare_every_event_with_every_other() {
    let database = database().await;
    let pool = database.pool().await;
    for [whole, lanes, offer] in (0..8).map(|bits| [1, 2, 4].map(|bit| bits & bit > 0)) {
        let offered = if offer {
            ", gen_random_uuid(), 1, '{}', '{}', '{}'"
        } else {
            ", null, null"
        };
        let execute = format!("execute recording(-1{}{offered});", ", '{null}'".repeat(46));
        let sections = Sections {
            checks_repeats: true,
            has_endpoints: false,
            has_whole_batches: whole,
            has_lanes: lanes,
            has_delays: whole,
            has_tenants: false,
            has_offer: offer,
            has_latest: offer && lanes,
            has_parts: offer && lanes,
        };
        let script = format!(
            "set enable_seqscan = off; set jit = off; prepare recording as {}; {} explain {execute} deallocate recording",
            record_statement(-1, &NewRows::default(), None, sections).into_text(),
            execute.repeat(5),
        );
        let rows = sqlx::raw_sql(AssertSqlSafe(script))
            .fetch_all(&pool)
            .await
            .unwrap();
        let plan = rows[5..]
            .iter()
            .map(|row| row.get::<&str, _>(0))
            .collect::<Vec<_>>()
            .join("\n");
        // A custom plan has the generation's value in it.
        assert!(
            !plan.contains("'-1'") && !plan.contains("Join Filter"),
            "{plan}"
        );
    }
}

#[tokio::test]
async fn every_combination_of_sections_runs() {
    let database = database().await;
    let pool = database.pool().await;
    let mut conn = pool.acquire().await.unwrap();
    let generation = crate::sql::config::registry::generation(&mut conn)
        .await
        .unwrap();

    for bits in 0..256 {
        let sections = Sections {
            checks_repeats: bits & 1 != 0,
            has_endpoints: bits & 2 != 0,
            has_whole_batches: bits & 4 != 0,
            has_lanes: bits & 8 != 0,
            has_delays: bits & 16 != 0,
            has_tenants: bits & 32 != 0,
            has_offer: bits & 64 != 0,
            has_latest: bits & 128 != 0,
            has_parts: bits & 128 != 0,
        };
        let statement = record_statement(generation, &NewRows::default(), None, sections);
        let row = statement.row(&mut conn).await.unwrap();

        let recorded = decode_result(&row, sections).unwrap();
        assert_eq!(recorded.generation, generation, "{sections:?}");
    }
}
