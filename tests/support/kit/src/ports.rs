//! Loopback ports that no other test gets.

use std::net::{Ipv4Addr, SocketAddr};

use tokio::net::TcpSocket;

/// Returns a loopback port that refuses connections until the test starts a server on it.
///
/// On Linux, the port stays reserved until this process exits. Otherwise the system could give it to a parallel test
/// before the server starts, or while the server is stopped.
pub fn free_port() -> u16 {
    let reservation = TcpSocket::new_v4().expect("a socket");
    // Linux lets a server with this option listen on the port, because the reservation itself does not listen.
    reservation.set_reuseaddr(true).expect("SO_REUSEADDR");
    reservation
        .bind((Ipv4Addr::LOCALHOST, 0).into())
        .expect("a port");
    let port = reservation.local_addr().expect("an address").port();

    if cfg!(target_os = "linux") {
        std::mem::forget(reservation);
    }
    port
}

/// Returns the loopback address of a [`free_port`].
pub fn free_address() -> SocketAddr {
    (Ipv4Addr::LOCALHOST, free_port()).into()
}
