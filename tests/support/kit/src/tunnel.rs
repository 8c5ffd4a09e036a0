//! A proxy on loopback that opens tunnels with `CONNECT`, as an egress proxy does.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex};

use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::net::{TcpListener, TcpStream};

/// `gate:sesame`
const LOGIN: &str = "Basic Z2F0ZTpzZXNhbWU=";

pub struct Tunnel {
    pub addr: SocketAddr,
    asked: Arc<Mutex<Vec<String>>>,
}

impl Tunnel {
    /// Leads each `HOST:PORT` to a server of the test, and nothing else anywhere.
    pub async fn start(routes: &[(&str, SocketAddr)]) -> Self {
        let routes: BTreeMap<String, SocketAddr> = routes
            .iter()
            .map(|(name, to)| (name.to_string(), *to))
            .collect();
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let tunnel = Self {
            addr: listener.local_addr().unwrap(),
            asked: Arc::default(),
        };
        let asked = Arc::clone(&tunnel.asked);
        tokio::spawn(async move {
            while let Ok((client, _)) = listener.accept().await {
                tokio::spawn(serve(
                    BufReader::new(client),
                    routes.clone(),
                    Arc::clone(&asked),
                ));
            }
        });
        tunnel
    }

    /// The table `[outbound]` that leads through this proxy. More lines may follow.
    pub fn section(&self) -> String {
        format!(
            "[outbound]\nproxy = 'http://{}'\nproxy_auth = {{ user = 'gate', password = {{ literal = 'sesame' }} }}\n",
            self.addr
        )
    }

    /// The targets of all requests, sorted and each once.
    pub fn asked(&self) -> Vec<String> {
        let mut asked = self.asked.lock().unwrap().clone();
        asked.sort();
        asked.dedup();
        asked
    }
}

async fn serve(
    mut client: BufReader<TcpStream>,
    routes: BTreeMap<String, SocketAddr>,
    asked: Arc<Mutex<Vec<String>>>,
) -> std::io::Result<()> {
    let mut head = String::new();
    while client.read_line(&mut head).await? > "\r\n".len() {}
    let target = head.split(' ').nth(1).unwrap_or_default();
    asked.lock().unwrap().push(target.to_owned());
    if !head.contains(LOGIN) {
        return client
            .write_all(b"HTTP/1.1 407 Who are you\r\ncontent-length: 0\r\n\r\n")
            .await;
    }
    let Some(to) = routes.get(target).filter(|_| head.starts_with("CONNECT ")) else {
        return client
            .write_all(b"HTTP/1.1 403 Forbidden\r\ncontent-length: 0\r\n\r\n")
            .await;
    };
    let mut server = TcpStream::connect(to).await?;
    client.write_all(b"HTTP/1.1 200 OK\r\n\r\n").await?;
    tokio::io::copy_bidirectional(&mut client, &mut server)
        .await
        .map(drop)
}
