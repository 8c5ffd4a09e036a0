//! Getting back the events that never arrived, against fakes of the providers.

mod github;
mod passes;
mod register;
mod stripe;
