//! Tests that a port which one test has chosen is not given to another.

#![cfg(target_os = "linux")]

use std::collections::BTreeSet;
use std::io::ErrorKind;
use std::net::{TcpListener, TcpStream};

use crate::support::ports::free_address;

#[test]
fn the_system_does_not_give_a_reserved_port_to_another_server() {
    let reserved: BTreeSet<_> = (0..100).map(|_| free_address()).collect();

    for _ in 0..2_000 {
        let other = TcpListener::bind("127.0.0.1:0").unwrap();
        assert!(!reserved.contains(&other.local_addr().unwrap()));
    }
}

#[test]
fn a_reserved_port_refuses_connections_until_a_server_listens() {
    let address = free_address();
    let error = TcpStream::connect(address).unwrap_err();
    assert_eq!(error.kind(), ErrorKind::ConnectionRefused);

    let _server = TcpListener::bind(address).unwrap();
    TcpStream::connect(address).unwrap();
}
