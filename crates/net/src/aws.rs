//! What every client of an AWS service needs: connections, signatures, and credentials that are renewed in time.
//! `config::aws` chooses where they come from.

mod credentials;
mod signer;
mod transport;

pub(crate) use credentials::{NoCredentials, provider};
pub use signer::{Rejection, Signer};
pub use transport::element;
pub(crate) use transport::{Failure, Transport};

/// The first error of this type among an error and its causes.
pub(crate) fn cause<'a, E: std::error::Error + 'static>(error: &'a (dyn std::error::Error + 'static)) -> Option<&'a E> {
    // An I/O error does not give the error that it wraps as its source.
    let causes = std::iter::successors(Some(error), |&error| {
        let wrapped = error.downcast_ref::<std::io::Error>().and_then(std::io::Error::get_ref);
        wrapped.map(|inner| inner as &(dyn std::error::Error + 'static)).or_else(|| error.source())
    });
    causes.into_iter().find_map(|error| error.downcast_ref())
}
