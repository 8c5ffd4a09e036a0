//! A service with a race. It looks for the key, charges the card, and only then records the order. So two requests at
//! once both find no order, and both charge the card.
//!
//! ```sh
//! cargo run -p hookgate-probe --example check_then_act
//! hookgate probe crates/probe/examples/check_then_act/probe.toml      # in another terminal
//! ```

use std::sync::Arc;
use std::time::Duration;

use axum::extract::State;
use axum::http::{HeaderMap, StatusCode};
use axum::routing::get;
use axum::{Json, Router};
use serde_json::{Value, json};
use tokio::net::TcpListener;
use tokio::sync::Mutex;

type Orders = Arc<Mutex<Vec<Value>>>;

async fn order(
    State(orders): State<Orders>,
    headers: HeaderMap,
    Json(wanted): Json<Value>,
) -> (StatusCode, Json<Value>) {
    let Some(key) = headers
        .get("idempotency-key")
        .and_then(|key| key.to_str().ok())
    else {
        return (
            StatusCode::BAD_REQUEST,
            Json(json!("Idempotency-Key is missing")),
        );
    };
    // Step 1: check whether an order with this key exists.
    if let Some(order) = orders.lock().await.iter().find(|order| order["key"] == key) {
        let status = if order["wanted"] == wanted {
            StatusCode::CREATED
        } else {
            StatusCode::UNPROCESSABLE_ENTITY
        };
        return (status, Json(order.clone()));
    }
    charge_card().await;
    // Step 2: create the order. This is the bug: another request with the same key may have created it since the check.
    let mut orders = orders.lock().await;
    let order = json!({ "id": orders.len() + 1, "key": key, "wanted": wanted });
    orders.push(order.clone());
    (StatusCode::CREATED, Json(order))
}

async fn charge_card() {
    tokio::time::sleep(Duration::from_millis(50)).await;
}

async fn list(State(orders): State<Orders>) -> Json<Vec<Value>> {
    Json(orders.lock().await.clone())
}

#[tokio::main]
async fn main() -> std::io::Result<()> {
    let address = std::env::args()
        .nth(1)
        .unwrap_or_else(|| "127.0.0.1:4000".to_owned());
    let listener = TcpListener::bind(address).await?;
    println!("http://{}", listener.local_addr()?);
    axum::serve(
        listener,
        Router::new()
            .route("/orders", get(list).post(order))
            .with_state(Orders::default()),
    )
    .await
}
