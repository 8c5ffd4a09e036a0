//! Tests what a proxy stores, and what operators decide on its requests.

mod approval;
mod people;
mod scene;
mod storage;
mod uncertain;
