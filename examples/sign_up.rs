//! An application that gives each shop its own Shopify endpoint at sign-up: `cargo run --example sign_up`.
//!
//! It needs the template `[source.shopify]` of docs/receive/multi-tenancy.md#give-each-customer-an-endpoint, the app's
//! client secret in `SHOPIFY_SECRET`, and a table of yours: `create table shop_order (tenant text, plan text, id
//! bigint)`.

use axum::extract::State;
use axum::http::StatusCode;
use axum::routing::post;
use axum::{Json, Router};
use hookgate::config::{LoadOptions, Mode, Settings};
use hookgate::{Context, EndpointError, EndpointSpec, Endpoints, Gateway, HandlerError, on};
use serde::Deserialize;
use serde_json::{Value, json};

#[derive(Clone)]
struct App {
    endpoints: Endpoints,
    secret: String,
}

#[derive(Deserialize)]
struct SignUp {
    shop: String,
    plan: String,
}

/// A real application first makes sure that the caller owns the shop.
async fn sign_up(
    State(app): State<App>,
    Json(new): Json<SignUp>,
) -> Result<Json<Value>, (StatusCode, String)> {
    let spec =
        EndpointSpec::new(format!("shopify.{}", new.shop)).metadata(json!({ "plan": new.plan }));
    let endpoint = app
        .endpoints
        .put(spec.secret(&app.secret))
        .await
        .map_err(answer)?;
    Ok(Json(json!({ "webhook_url": endpoint.url() })))
}

fn answer(error: EndpointError) -> (StatusCode, String) {
    match error {
        EndpointError::Invalid(why) | EndpointError::Conflict(why) => {
            (StatusCode::BAD_REQUEST, why)
        }
        other => (StatusCode::SERVICE_UNAVAILABLE, other.to_string()),
    }
}

#[derive(Deserialize)]
struct ShopOrder {
    id: i64,
}

async fn order_created(order: ShopOrder, cx: &mut Context) -> Result<(), HandlerError> {
    let tenant = cx.delivery().tenant().map(str::to_owned);
    let plan = cx
        .delivery()
        .metadata()
        .and_then(|metadata| metadata["plan"].as_str())
        .map(str::to_owned);
    let insert = sqlx::query("insert into shop_order (tenant, plan, id) values ($1, $2, $3)");
    insert
        .bind(tenant)
        .bind(plan)
        .bind(order.id)
        .execute(cx.tx().await?)
        .await?;
    Ok(())
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let settings = Settings::load(&LoadOptions::of_process(None, Mode::Dev))?;
    let orders = on("shopify", &["orders/create"])
        .name("orders")
        .run(order_created);
    let gateway = Gateway::builder()
        .settings(settings)
        .handler(orders)
        .start()
        .await?;

    let app = App {
        endpoints: gateway.endpoints(),
        secret: std::env::var("SHOPIFY_SECRET")?,
    };
    let address = std::env::var("APP_ADDRESS").unwrap_or_else(|_| "127.0.0.1:3000".to_owned());
    let listener = tokio::net::TcpListener::bind(address).await?;
    let webhooks = gateway
        .ingest_addr()
        .ok_or("the gateway lacks the role ingest")?;
    println!(
        "sign-ups at {} webhooks at {webhooks}",
        listener.local_addr()?
    );
    let router = Router::new()
        .route("/sign-up", post(sign_up))
        .with_state(app);
    let interrupted = async { tokio::signal::ctrl_c().await.unwrap_or_default() };
    axum::serve(listener, router)
        .with_graceful_shutdown(interrupted)
        .await?;
    gateway.shutdown().await;
    Ok(())
}
