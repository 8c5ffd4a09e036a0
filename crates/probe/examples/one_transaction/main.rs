//! A correct service. `hookgate-idempotency` commits the key, the payment and the answer in one transaction.
//!
//! ```sh
//! DATABASE_URL=postgres://… cargo run -p hookgate-probe --example one_transaction
//! hookgate probe crates/probe/examples/one_transaction/probe.toml      # in another terminal
//! ```

use axum::extract::State;
use axum::http::StatusCode;
use axum::routing::get;
use axum::{Extension, Json, Router};
use hookgate_idempotency::{Claim, Idempotency, Tenant, migrate};
use serde_json::{Value, json};
use sqlx::PgPool;
use tokio::net::TcpListener;

async fn pay(
    mut claim: Claim,
    Json(payment): Json<Value>,
) -> Result<(StatusCode, Json<Value>), StatusCode> {
    let id: i64 = sqlx::query_scalar("insert into payments (cents) values ($1) returning id")
        .bind(payment["cents"].as_i64())
        .fetch_one(claim.tx())
        .await
        .map_err(|_| StatusCode::INTERNAL_SERVER_ERROR)?;
    Ok((StatusCode::CREATED, Json(json!({ "id": id }))))
}

async fn count(State(pool): State<PgPool>) -> Result<Json<Value>, StatusCode> {
    let count: i64 = sqlx::query_scalar("select count(*) from payments")
        .fetch_one(&pool)
        .await
        .map_err(|_| StatusCode::INTERNAL_SERVER_ERROR)?;
    Ok(Json(json!({ "count": count })))
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let pool = PgPool::connect(&std::env::var("DATABASE_URL")?).await?;
    migrate(&pool).await?;
    sqlx::query("create table if not exists payments (id bigint generated always as identity, cents bigint)")
        .execute(&pool)
        .await?;
    let address = std::env::args()
        .nth(1)
        .unwrap_or_else(|| "127.0.0.1:4000".to_owned());
    let listener = TcpListener::bind(address).await?;
    println!("http://{}", listener.local_addr()?);
    let router = Router::new()
        .route("/payments", get(count).post(pay))
        .layer(Idempotency::new(pool.clone()))
        .layer(Extension(Tenant::new("acme")))
        .with_state(pool);
    axum::serve(listener, router).await?;
    Ok(())
}
