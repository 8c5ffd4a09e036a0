//! Endpoints' deliveries go to the archive, and come back by their template's name.

use hookgate::{Context, HandlerError, Raw, on};
use serde_json::json;

use crate::operations::archiving::{ARCHIVE, age, gateway, is_dropped, lines, stop};
use crate::support::days::day;
use crate::support::endpoints::{Customer, SHOP};
use crate::support::eventually::eventually;
use crate::support::operator::{get, post};
use crate::support::postgres::database;
use crate::support::rows::count;
use crate::support::s3::S3;
use crate::support::work::{execute, unfinished};

#[tokio::test]
async fn a_restore_brings_back_all_endpoints_of_a_template_even_if_their_rows_are_gone() {
    let (database, s3) = (database().await, S3::start().await);
    let (pool, more, old) = (database.pool().await, format!("{SHOP}{ARCHIVE}"), day(1));
    let handler = || {
        on("shop", &["*"])
            .name("app")
            .run(|_: Raw, _: &mut Context| async { Ok::<(), HandlerError>(()) })
    };
    let first = gateway(&database, &s3, &more, vec![handler()]).await;
    for name in ["shop.acme", "shop.bolt"] {
        Customer::of(&first, name).await.send(&first, "1").await;
    }
    eventually("all is done", 0, async || unfinished(&pool).await).await;
    stop(first, &pool).await;
    age(&pool, old).await;
    let second = gateway(&database, &s3, &more, vec![handler()]).await;
    is_dropped(&pool, old).await;
    assert_eq!(lines(&s3, "archive/shop.acme/")[0]["tenant"], "acme");
    assert_eq!(
        get(&second, "archive?source=shop").await["items"]
            .as_array()
            .map(Vec::len),
        Some(2)
    );

    let bolt = "(select id from hookgate.sources where name = 'shop.bolt')";
    for table in ["receipts", "secret_uses", "subscriptions", "endpoints"] {
        execute(
            &pool,
            &format!("delete from hookgate.{table} where source = {bolt}"),
        )
        .await;
    }
    execute(
        &pool,
        &format!("delete from hookgate.sources where id = {bolt}"),
    )
    .await;
    let (status, started) = post(
        &second,
        "archive/restores",
        json!({ "source": "shop", "from": old }),
    )
    .await;
    assert!(status.is_success(), "{started}");
    let restored = "attempts a join hookgate.routes r on r.id = a.subscription and r.parent is not null and r.active
                      join hookgate.deliveries d on d.id = a.delivery and d.source = r.source
                      join hookgate.sources s on s.id = d.source and s.name = 'shop.' || s.tenant
                     where s.template is not null";
    eventually("both are back", 2, async || count(&pool, restored).await).await;
    second.shutdown().await;
}
