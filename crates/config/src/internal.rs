//! Methods of `hookgate`'s public types that are only for its own crates. They are in traits, which `hookgate` does not
//! export, so users neither see them nor can call them.

pub use hookgate_base::internal::*;

pub use crate::forward::permanent::InternalPermanent;
pub use crate::forward::retry_safety::{InternalMethod, InternalRepeats};
pub use crate::forward::shown::InternalForward;
pub use crate::load::InternalLoadOptions;
pub use crate::policy::{InternalHandlerPolicy, InternalOrder};
pub use crate::sections::database::url::InternalDatabaseUrl;
pub use crate::sections::secrets::InternalSecrets;
pub use crate::sections::server_tls::InternalServerTls;
pub use crate::sections::traces::InternalTraces;
pub use crate::values::name::InternalName;
