//! Lists of unfinished jobs.

use hookgate::{Order, on};
use serde_json::json;

use super::{ask, deliver, get, post};
use crate::support::controlled_handler::controlled_handler;
use crate::support::gateway::{Signed, start};
use crate::support::work::{database_with_effects, execute};

#[tokio::test]
async fn unfinished_jobs_are_filtered_and_paginated() {
    let (database, pool) = database_with_effects().await;
    let (mail, _calls) = controlled_handler(on("stripe", &["*"]).name("mail").order(Order::Lane));
    let (loose, _loose_calls) =
        controlled_handler(on("stripe", &["*"]).name("loose").order(Order::None));
    let gateway = start(&database, "", vec![mail, loose]).await;
    post(&gateway, "pause", json!({"all": true})).await;
    for n in 1..=5 {
        deliver(&gateway, n, &format!("in_{}", n % 2)).await;
    }
    let count = async |query: &str| {
        get(&gateway, &format!("jobs?{query}")).await["items"]
            .as_array()
            .unwrap()
            .len()
    };
    execute(
        &pool,
        "update hookgate.jobs set state = 'waiting', due = now() + interval '1 hour'
          where ctid = (select ctid from hookgate.jobs where lane is null limit 1)",
    )
    .await;
    assert_eq!(count("").await, 10);
    assert_eq!(count("handler=mail").await, 5);
    assert_eq!(count("handler=mail&lane=in_1").await, 3);
    assert_eq!(count("lane=in_0").await, 2);
    assert_eq!(count("source=github").await, 0);
    assert_eq!(
        (
            count("state=waiting").await,
            count("due=later").await,
            count("due=now").await
        ),
        (1, 1, 9)
    );

    // The limit applies to the jobs that match, and the next page starts after the last of them.
    let by_key = "handler=mail&key=in_1&limit=2";
    let first = get(&gateway, &format!("jobs?{by_key}")).await;
    assert_eq!(first["items"].as_array().unwrap().len(), 2);
    let next = first["next"].as_str().unwrap();
    assert_eq!(count(&format!("{by_key}&cursor={next}")).await, 1);

    let (mut seen, mut next) = (Vec::new(), String::new());
    loop {
        let page = get(
            &gateway,
            &format!("jobs?handler=loose&limit=2&cursor={next}"),
        )
        .await;
        seen.extend(
            page["items"]
                .as_array()
                .unwrap()
                .iter()
                .map(|job| job["delivery"].to_string()),
        );
        assert!(
            page["items"]
                .as_array()
                .unwrap()
                .iter()
                .all(|job| job["paused"] == true),
            "{page}"
        );
        match page["next"].as_str() {
            Some(cursor) => next = cursor.to_owned(),
            None => break,
        }
    }
    let mut sorted = seen.clone();
    sorted.sort();
    sorted.dedup();
    sorted.reverse();
    assert_eq!((seen.len(), &seen), (5, &sorted), "newest first, each once");
    for (query, said) in [
        ("state=dead", "state must be one of"),
        ("due=soon", "due must be"),
        ("lane", ""),
    ] {
        let (status, answer) = ask(&gateway, "GET", &format!("jobs?{query}"), json!(null)).await;
        assert_eq!(status == 200, said.is_empty(), "{query} {answer}");
    }
    gateway.shutdown().await;
}

#[tokio::test]
async fn the_first_page_has_the_jobs_of_a_key_however_large_the_backlog() {
    let (database, pool) = database_with_effects().await;
    let (mail, _calls) = controlled_handler(on("stripe", &["*"]).name("mail").order(Order::None));
    let gateway = start(&database, "", vec![mail]).await;
    post(&gateway, "pause", json!({"all": true})).await;
    let wanted = deliver(&gateway, 1, "in_1").await;
    let newer = deliver(&gateway, 2, "in_2").await;
    let add_backlog = format!(
        "insert into hookgate.jobs (delivery, event, subscription, run, retention, class)
         select delivery, event, subscription, n, retention, class
           from hookgate.jobs, generate_series(1, 6000) n where delivery = '{newer}'"
    );
    execute(&pool, &add_backlog).await;

    for query in ["key=in_1", "key=in_1&handler=mail"] {
        let page = get(&gateway, &format!("jobs?{query}")).await;
        assert_eq!(page["items"].as_array().unwrap().len(), 1, "{page}");
        assert_eq!(page["items"][0]["delivery"], wanted);
        assert!(page["next"].is_null(), "{page}");
    }
    let unknown = get(&gateway, "jobs?key=in_3").await;
    assert_eq!(unknown["items"], json!([]));
    assert!(unknown["next"].is_null(), "{unknown}");
    gateway.shutdown().await;
}

#[tokio::test]
async fn jobs_are_found_by_their_handlers_own_key() {
    let (database, _pool) = database_with_effects().await;
    let by_customer = on("stripe", &["*"])
        .name("ledger")
        .ordering_key(&["json:/data/object/customer"]);
    let (ledger, _calls) = controlled_handler(by_customer);
    let gateway = start(&database, "", vec![ledger]).await;
    post(&gateway, "pause", json!({"all": true})).await;
    let mut ids = Vec::new();
    for (n, customer) in ["cus_1", "cus_2", "cus_1"].into_iter().enumerate() {
        let invoice = json!({"object": "invoice", "id": format!("in_{n}"), "customer": customer});
        let event =
            json!({"id": format!("evt_{n}"), "type": "invoice.paid", "data": {"object": invoice}});
        let answer = Signed::stripe(event.to_string())
            .send(gateway.ingest_addr().unwrap())
            .await;
        ids.push(answer.id().to_owned());
    }

    let page = get(&gateway, "jobs?key=cus_1").await;
    let jobs = page["items"].as_array().unwrap();
    let found: Vec<_> = jobs.iter().map(|job| &job["delivery"]).collect();
    assert_eq!(found, [&ids[2], &ids[0]]);
    gateway.shutdown().await;
}

#[tokio::test]
async fn all_jobs_of_a_key_are_listed_however_many_deliveries_it_has() {
    let (database, pool) = database_with_effects().await;
    let (mail, _calls) = controlled_handler(on("stripe", &["*"]).name("mail").order(Order::None));
    let gateway = start(&database, "", vec![mail]).await;
    post(&gateway, "pause", json!({"all": true})).await;
    let original = deliver(&gateway, 1, "in_1").await;
    deliver(&gateway, 2, "in_2").await;
    let new_id = format!("('{}' || lpad(to_hex(n), 12, '0'))::uuid", &original[..24]);
    for (table, column) in [("deliveries", "id"), ("jobs", "delivery")] {
        let copy = format!(
            "insert into hookgate.{table}
             select copy.* from hookgate.{table} t, generate_series(1, 1100) n,
                                jsonb_populate_record(t, jsonb_build_object('{column}', {new_id})) copy
              where t.{column} = '{original}'"
        );
        execute(&pool, &copy).await;
    }

    let (mut listed, mut cursor) = (0, Some(String::new()));
    while let Some(next) = cursor {
        let page = get(&gateway, &format!("jobs?key=in_1&limit=200&cursor={next}")).await;
        listed += page["items"].as_array().unwrap().len();
        cursor = page["next"].as_str().map(str::to_owned);
    }
    assert_eq!(listed, 1101);
    gateway.shutdown().await;
}
