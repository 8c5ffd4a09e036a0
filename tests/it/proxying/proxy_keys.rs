//! Tests what a proxy stores, and what operators decide on its requests.

mod approval;
mod fixture;
mod operators;
mod storage;
mod uncertain;
