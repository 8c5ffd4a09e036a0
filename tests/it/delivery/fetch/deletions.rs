//! With a URL template, only a stored deletion event turns a 404 into a deletion.

use http::StatusCode;
use serde_json::json;

use super::{Shop, forward, next_body};
use crate::support::destination::Destination;
use crate::support::gateway::{GITHUB_SECRET, Signed};
use crate::support::scripted_server::ScriptedServer;

/// Starts a gateway that forwards edited GitHub comments. The API responds to every request with 404.
async fn start(app: &Destination, order: &str) -> Shop {
    let api = ScriptedServer::start(|_| async { StatusCode::NOT_FOUND }).await;
    let source = format!(
        "[source.code]\nprovider = 'github'\nsecrets = [{{ literal = \"{GITHUB_SECRET}\" }}]\n\
         api = {{ token = {{ literal = 'token' }}, object_url = 'http://{}/comments/{{id}}' }}\n",
        api.addr
    );
    let options = format!("fetch = 'always'\nevents = ['issue_comment.edited']\norder = '{order}'");
    let handler = forward(app, &options).replace("'shop'", "'code'");
    Shop::start(&(source + &handler), vec![]).await
}

/// All comments belong to one issue, so their events have the same ordering key.
async fn send(shop: &Shop, action: &str, comment: u32, day: u32) {
    let body = json!({
        "action": action, "repository": { "id": 1 }, "issue": { "id": 2 },
        "comment": { "id": comment, "updated_at": format!("2026-01-{day:02}T00:00:00Z") },
    });
    let id = format!("{action}-{comment}-{day}");
    let webhook = Signed::github(&id, "issue_comment", body.to_string()).to("code");
    let response = webhook
        .send_with_retries(shop.gateway.ingest_addr().unwrap())
        .await;
    assert!(response.status < 300, "{}", response.text);
}

#[tokio::test]
async fn an_earlier_event_finishes_once_the_deletion_of_its_object_is_stored() {
    for order in ["none", "lane"] {
        let mut app = Destination::answering(&[]).await;
        let shop = start(&app, order).await;

        // Neither an older deletion nor that of another comment confirms the 404.
        send(&shop, "deleted", 7, 1).await;
        send(&shop, "deleted", 8, 3).await;
        send(&shop, "edited", 7, 2).await;
        shop.wait_for_rows("attempts where outcome = 'failed'", 1)
            .await;
        assert!(!app.has_more());

        send(&shop, "deleted", 7, 3).await;
        shop.finish().await;
        assert_eq!(next_body(&mut app).await["fetched_object"]["deleted"], true);

        // This event arrives after the deletion of its comment.
        send(&shop, "edited", 8, 2).await;
        assert_eq!(next_body(&mut app).await["fetched_object"]["deleted"], true);
    }
}
