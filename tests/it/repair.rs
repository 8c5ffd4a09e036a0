//! Getting back the events that never arrived, against fakes of the providers.

mod github;
mod gitlab;
mod paddle;
mod passes;
mod paypal;
mod register;
mod scene;
mod stripe;
mod watching;
