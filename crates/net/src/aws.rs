//! What every client of an AWS service needs: connections, signatures, and credentials that are renewed in time.
//! `config::aws` chooses where they come from.

mod credentials;
mod library;
mod msk;
mod signer;
mod sources;
mod transport;

pub(crate) use credentials::{NoCredentials, provider};
pub use signer::{Rejection, Signer};
pub use transport::element;
pub(crate) use transport::{Failure, Transport};
