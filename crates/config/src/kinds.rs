//! How a forward's settings are checked, one file for each kind of destination.

pub mod command;
pub mod http;
pub mod kafka;
pub mod nats;
pub mod rabbitmq;
pub mod redis;
pub mod sqs;
pub mod table;
