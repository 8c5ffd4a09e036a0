//! Getting back the events that never arrived, against fakes of the providers.

mod api_versions;
mod backfill;
mod by_default;
mod chargebee;
mod conformance;
mod endpoints;
mod fixture;
mod github;
mod gitlab;
mod objects;
mod operators;
mod paddle;
mod passes;
mod paypal;
mod register;
mod square;
mod stripe;
mod table_status;
mod workos;
