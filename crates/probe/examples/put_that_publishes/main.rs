//! A service with a bug: a repeated PUT stores the article only once, but notifies the subscribers every time.
//!
//! ```sh
//! cargo run -p hookgate-probe --example put_that_publishes
//! hookgate probe crates/probe/examples/put_that_publishes/probe.toml      # in another terminal
//! ```

use std::collections::BTreeMap;
use std::sync::Arc;

use axum::extract::{Path, State};
use axum::routing::{get, put};
use axum::{Json, Router};
use tokio::net::TcpListener;
use tokio::sync::Mutex;

#[derive(Default)]
struct Journal {
    articles: BTreeMap<String, String>,
    published: Vec<String>,
}

type Shared = Arc<Mutex<Journal>>;

async fn store(State(journal): State<Shared>, Path(name): Path<String>, text: String) {
    let mut journal = journal.lock().await;
    journal.articles.insert(name.clone(), text);
    // This is the bug: the article should be published only if it is new or has changed.
    journal.published.push(name);
}

async fn articles(State(journal): State<Shared>) -> Json<Vec<String>> {
    Json(journal.lock().await.articles.keys().cloned().collect())
}

async fn published(State(journal): State<Shared>) -> Json<Vec<String>> {
    Json(journal.lock().await.published.clone())
}

#[tokio::main]
async fn main() -> std::io::Result<()> {
    let address = std::env::args()
        .nth(1)
        .unwrap_or_else(|| "127.0.0.1:4000".to_owned());
    let listener = TcpListener::bind(address).await?;
    println!("http://{}", listener.local_addr()?);
    let router = Router::new()
        .route("/articles", get(articles))
        .route("/articles/{name}", put(store))
        .route("/published", get(published));
    axum::serve(listener, router.with_state(Shared::default())).await
}
