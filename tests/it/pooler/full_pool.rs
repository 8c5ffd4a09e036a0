//! Tests that a pooler without a free connection is treated like a Postgres at `max_connections`.

use std::collections::BTreeMap;
use std::net::SocketAddr;

use hookgate::config::{Mode, Settings};
use hookgate_base::sqlstate::is_at_connection_limit;
use hookgate_store::database::Route;
use sqlx::ConnectOptions;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpListener;

/// A pooler that responds to one client's startup message with this error.
async fn pooler_refusing_with(code: &str, message: &str) -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    let fields = format!("SFATAL\0C{code}\0M{message}\0\0");

    tokio::spawn(async move {
        let (mut client, _) = listener.accept().await.unwrap();
        let length = client.read_u32().await.unwrap();
        let mut startup = vec![0; length as usize - 4];
        client.read_exact(&mut startup).await.unwrap();

        client.write_u8(b'E').await.unwrap();
        client.write_u32(fields.len() as u32 + 4).await.unwrap();
        client.write_all(fields.as_bytes()).await.unwrap();
    });
    address
}

async fn connection_error(code: &str, message: &str) -> sqlx::Error {
    let address = pooler_refusing_with(code, message).await;
    let toml = format!("database.url = 'postgres://app@{address}/app?sslmode=disable'");
    let config = Settings::from_toml(&toml, &BTreeMap::new(), Mode::Dev).unwrap();
    let route = Route::to(&config.database.url.unwrap()).unwrap();
    route.options().connect().await.unwrap_err()
}

#[tokio::test]
async fn a_full_pool_is_a_connection_limit_that_sqlx_retries() {
    for (code, message) in [
        (
            "XX000",
            "(EMAXCONNSESSION) max clients reached in session mode",
        ),
        ("XX000", "(EMAXCONN) max client connections reached"),
        ("XX000", "MaxClientsInSessionMode: max clients reached"),
        ("XX000", "Max client connections reached"),
        ("08P01", "no more connections allowed (max_client_conn)"),
        (
            "08P01",
            "client connections exceeded (max_db_client_connections)",
        ),
    ] {
        let error = connection_error(code, message).await;
        assert!(is_at_connection_limit(&error), "{error}");

        let refusal = error.as_database_error().unwrap();
        assert!(refusal.is_transient_in_connect_phase(), "{error}");
        assert!(refusal.message().contains(message), "{error}");
    }

    let other = connection_error("XX000", "(ENOTFOUND) tenant/user app not found").await;
    assert!(!is_at_connection_limit(&other), "{other}");
}
