//! The table of all routes on the operator listener and the role that each requires. The index page (`/`) and
//! `/openapi.json` are generated from this table.

use super::auth::Role::{self, Admin, Operate, Work};
use super::parameters::{AFTER, BEFORE, CURSOR, HANDLER, LIMIT, SOURCE};
use super::routes::{Route, Routes};
use super::{
    audit, breakers, dead, declared, deliveries, delivery_jobs, erasures, handlers, health, held, intake, jobs, lanes,
    legal_holds, login, openapi, pauses, pull, quarantine, refused, reload, replay, replays, runs, sources, traffic,
};

/// The routes under `/api/v1`. Each `get` entry lists its query parameters. Each `post` entry names the minimum role
/// required to call it.
#[rustfmt::skip]
pub(super) fn api() -> Routes {
    Routes::default()
        .get("/deliveries", "Searches deliveries, newest first", deliveries::SEARCH, deliveries::list)
        .get("/deliveries/{id}", "Shows a delivery with its headers, body, jobs, attempts and history", &[], deliveries::show)
        .get("/deliveries/{id}/body", "Sends the body as it was received", &[], deliveries::body)
        .get("/deliveries/{id}/jobs", "Lists a delivery's jobs, at most 1,000", &[], delivery_jobs::jobs)
        .get("/deliveries/{id}/attempts", "Lists a delivery's attempts, newest first, at most 1,000", &[], delivery_jobs::attempts)
        .post(Operate, "/deliveries/{id}/replay", "Runs a delivery's handlers again", replay::one)
        .get("/replays", "Lists bulk replays, newest first", &[LIMIT, CURSOR], replays::list)
        .post(Operate, "/replays", "Replays many deliveries, or counts them", replays::start)
        .get("/replays/{id}", "Shows a bulk replay with its progress", &[], replays::show)
        .post(Operate, "/replays/{id}/{act}", "Pauses, resumes or cancels a replay", replays::act)
        .get("/erasures", "Lists erasures of content, newest first", &[LIMIT, CURSOR], erasures::list)
        .post(Admin, "/erasures", "Erases the content of deliveries, or counts them", erasures::start)
        .get("/erasures/{id}", "Shows an erasure, with its progress", &[], erasures::show)
        .post(Admin, "/erasures/{id}/cancel", "Stops an erasure; erased content is not restored", erasures::cancel)
        .get("/legal-holds", "Lists legal holds, newest first", &[LIMIT, CURSOR], legal_holds::list)
        .post(Operate, "/legal-holds", "Protects deliveries from expiry and erasure", legal_holds::add)
        .post(Admin, "/legal-holds/{id}/release", "Ends a legal hold", legal_holds::release)
        .get("/conflicts", "Lists deliveries that reused an id with another body, or were held back because of an earlier one",
             &[SOURCE, AFTER, BEFORE, LIMIT, CURSOR], deliveries::conflicts)
        .get("/dead", "Lists dead jobs, those of the newest delivery first", &[HANDLER, LIMIT, CURSOR], dead::list)
        .get("/handlers", "Lists the handlers", &[], declared::handlers)
        .post(Operate, "/handlers/{name}/retire", "Ends a handler's subscriptions, and cancels its queued jobs", handlers::retire)
        .post(Operate, "/handlers/{name}/redrive", "Moves a handler's queued and dead jobs to another one", handlers::redrive)
        .get("/jobs", "Lists unfinished jobs, those of the newest delivery first", jobs::SEARCH, jobs::list)
        .post(Operate, "/jobs/cancel", "Cancels unfinished jobs, or counts them", jobs::cancel)
        .get("/held", "Lists jobs that wait for approval, newest first", held::SEARCH, held::list)
        .post(Operate, "/held/{id}/{act}", "Approves or rejects a held job", held::decide)
        .get("/pauses", "Lists the active pauses", &[], pauses::list)
        .post(Operate, "/pause", "Stops handlers from starting jobs; webhooks are still received", pauses::pause)
        .post(Operate, "/resume", "Ends the pause with the same scope", pauses::resume)
        .post(Work, "/pull/{name}/claim", "Claims jobs of a pull handler for a worker", pull::claim)
        .post(Work, "/pull/{name}/ack", "Reports that a claimed job is done", pull::ack)
        .post(Work, "/pull/{name}/nack", "Reports that a claimed job failed", pull::nack)
        .post(Work, "/pull/{name}/extend", "Extends the lease of a claim", pull::extend)
        .get("/sources", "Lists the sources", &[], sources::list)
        .get("/sources/{name}", "Shows a source with its pairing window and paired secrets, never a secret itself", &[], sources::show)
        .post(Operate, "/sources/{name}/pair", "Lets a source accept one secret from its provider's handshake", sources::pair)
        .post(Operate, "/sources/{name}/forget", "Wipes a paired secret", sources::forget)
        .get("/breakers", "Lists destinations and dependencies that ever failed, with their circuit breakers", &[], breakers::list)
        .post(Operate, "/breakers/open", "Opens a breaker, even an unlisted one, to suspend its calls", breakers::open)
        .post(Operate, "/breakers/close", "Closes a breaker: its destination is called again", breakers::close)
        .get("/lanes", "Lists lanes that have work, are stopped, or lack a job", lanes::SEARCH, lanes::list)
        .get("/lanes/{id}", "Shows a lane with its next job", &[], lanes::show)
        .post(Operate, "/lanes/{id}/{act}", "Pauses or resumes a lane, skips its first job, or cancels all of them", lanes::act)
        .get("/workers", "Lists the workers, the longest running first", &[], declared::workers)
        .post(Operate, "/reload", "Reads the configuration of this process again, and applies it", reload::reload)
        .get("/refusals", "Lists this process's refusals with reasons, newest first", &[LIMIT], refused::list)
        .get("/refusals/kept", "Lists the refused requests that all gateways keep, newest first", quarantine::SEARCH, quarantine::list)
        .post(Operate, "/refusals/release", "Verifies refused requests again, and records those that are accepted now", quarantine::release)
        .get("/refusals/{id}", "Shows a quarantined request, and why it is refused", &[], quarantine::show)
        .get("/runs/{task}", "Lists your services' calls for a task, oldest first", &[LIMIT, CURSOR], runs::show)
        .get("/intake", "Shows the backlog in this process's intake log", &[], intake::show)
        .get("/traffic", "Counts deliveries and attempts over time", traffic::SEARCH, traffic::show)
        .get("/backlog", "Counts unfinished and dead jobs by handler", &[], traffic::backlog)
        .get("/audit", "Lists what operators changed, newest first", audit::SEARCH, audit::list)
        .get("/session", "Shows the caller's name, role and CSRF token", &[], login::show)
}

/// `/metrics`, which is outside `/api/v1` but also needs a token.
pub(super) fn metrics() -> Routes {
    Routes::default().beside("GET", "/metrics", Some(Role::Read), "Renders metrics for Prometheus", health::metrics)
}

/// The routes that need no token.
pub(super) fn open() -> Routes {
    Routes::default()
        .beside("GET", "/healthz", None, "Answers while the process runs", health::alive)
        .beside(
            "GET",
            "/readyz",
            None,
            "Checks the database, migrations, partitions, recording, workers",
            health::ready,
        )
        .beside("GET", "/openapi.json", None, "Describes this API as OpenAPI 3.1", openapi::show)
        .beside("POST", "/login", None, "Exchanges a token for a 12-hour session cookie", login::login)
        .beside("POST", "/logout", None, "Removes the session cookie", login::logout)
}

/// Every route of the operator listener.
pub(super) fn all() -> Vec<Route> {
    [open(), metrics(), api()].into_iter().flat_map(|routes| routes.all).collect()
}
