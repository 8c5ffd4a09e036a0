//! The statements for the keys of proxied requests. They follow the rules of `hookgate_store::sql`.

pub(crate) mod claims;
pub mod proxies;
pub mod proxy_content;
pub mod proxy_holds;
pub mod proxy_keys;
