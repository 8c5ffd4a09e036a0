//! Declares every kind of finding. Within an incident, a likely cause comes before its effects.
//!
//! The reference and the Prometheus rules are generated from this list. After a change, run
//! `HOOKGATE_RENEW=1 ./x test --test it monitoring::generated`.

use super::FindingKind;
use super::IncidentKind::{
    AtRisk, DeadJobs, HandlerFailing, MissingEvents, NeedsReview, Rejected, Stalled, Storage,
};

macro_rules! declare {
    ($($name:ident = $declaration:expr;)+) => {
        $(pub static $name: FindingKind = $declaration;)+

        pub static ALL: &[&FindingKind] = &[$(&$name),+];
    };
}

declare! {
    NOT_STORING = FindingKind::error("check.failing", Storage)
        .subject("database")
        .event_after(30)
        .meaning("Postgres is unavailable, read-only or full, writes are waiting for a lock, or another readiness \
                  check fails. The intake log buffers webhooks meanwhile, and the alert says if it can't.")
        .advice("Make sure that Postgres is running, accepts this gateway's login and writes, and has free disk \
                 space. The gateway's log has the error");

    INGEST_NONE = FindingKind::error("ingest.none", Storage)
        .event_after(60)
        .meaning("No process is receiving webhooks.")
        .advice("Start a process with the `ingest` role");

    INTAKE_NOT_EMPTIED = FindingKind::warning("intake.not_emptied", Storage)
        .meaning("The log in the bucket has not drained for a minute although Postgres is up. The bucket is too \
                  slow, or one gateway can't reach Postgres.")
        .advice("Check that the bucket responds to list and read requests within half a second, and that every \
                 gateway can reach the database")
        .link("intake");

    SOURCE_MISSING = FindingKind::error("source.missing", Rejected)
        .meaning("No running process has this source, so its senders get 404.")
        .advice("Add the sources back and reload. If you removed them on purpose, run `hookgate reload --force`")
        .link("sources");

    SOURCE_NONE = FindingKind::error("source.none", Rejected)
        .without_event()
        .meaning("The gateway has no configuration file and no source, so every webhook gets 404.")
        .advice("Start it in the folder that has hookgate.toml, or name the file with --config. `hookgate init \
                 PROVIDER` creates one");

    SOURCE_MISDIRECTED = FindingKind::error("source.misdirected", Rejected)
        .meaning("Correctly signed webhooks went to the [wrong URL](../operate/troubleshooting.md#after-a-wrong-url), \
                  and are in the quarantine.")
        .advice("Give the provider a URL that ends in /in/{about}, followed by the source's `url_key` if it has \
                 one. Then run `hookgate refusals release --source {about}`")
        .link("refused?source={about}");

    REFUSALS_VERIFIED = FindingKind::error("refusals.verified", Rejected)
        .meaning("Quarantined requests are authentic, but were [not released \
                  automatically](../operate/troubleshooting.md#after-a-wrong-secret). The finding says why.")
        .advice("Release them with `hookgate refusals release --source {about} --reason REASON`, or run `hookgate \
                 refusals dismiss --source {about}`")
        .link("refused?source={about}");

    REFUSALS_BURST = FindingKind::error("refusals.burst", Rejected)
        .meaning("Ten requests to a source were rejected and quarantined within ten minutes.")
        .advice("Run `hookgate refusals list --source {about}` to see why. If you correct the secret, the webhooks \
                 are released automatically. After any other fix, run `hookgate refusals release --source {about}`")
        .link("refused?source={about}");

    REQUEST_REFUSED = FindingKind::warning("request.refused", Rejected)
        .event_after(300)
        .meaning("A request that may be one of the provider's webhooks was rejected in the last hour, or the source has \
                  [rejected several in a row](rejected-requests.md#how-long-they-are-reported) and accepted none since. \
                  The event is published for those, or for three in an hour.")
        .advice("Run `hookgate refusals list --source {about}` to see why. If you correct the secret, the webhooks \
                 are released automatically. After any other fix, run `hookgate refusals release --source {about}`. If \
                 they are not webhooks, run `hookgate refusals dismiss --source {about}`")
        .link("refused?source={about}");

    DATABASE_COPY = FindingKind::critical("database.copy", Stalled)
        .meaning("The database was restored at a new address, so it [may be a \
                  copy](../reference/backup.md#move-to-another-database). Webhooks are accepted, but no jobs run.")
        .advice("If it is now your production database, run `hookgate config take-over`. A test copy needs no action");

    WORKERS_NONE = FindingKind::error("workers.none", Stalled)
        .event_after(60)
        .meaning("No worker is running.")
        .advice("Start a process with the `worker` role")
        .link("handlers");

    ENGINE_STANDING = FindingKind::critical("engine.standing", Stalled)
        .explained_by(&[Storage])
        .event_after(10)
        .meaning("Processing is stalled: jobs are ready, but none is finishing. Waiting for a rate limit or a \
                  tenant's limit does not count.")
        .advice("Look for sessions that hold locks in Postgres, and for `worker.standstill` in the gateway's log")
        .link("handlers");

    OUTBOX_OLD = FindingKind::error("outbox.old", Stalled)
        .explained_by(&[Storage])
        .event_after(30)
        .meaning("A published message has waited in the outbox for a minute.")
        .advice("If the number does not fall, search the gateways' logs for `outbox`")
        .link("deliveries?source=@outbox");

    HANDLER_FAILING = FindingKind::error("handler.failing", HandlerFailing)
        .meaning("A handler is [down](#failing-handlers), is catching up after that, or fails most events. It is \
                  only a notice for the first 30 seconds.")
        .advice("Run `hookgate failures --handler {about}` to see the errors. Once you have fixed the cause, the \
                 events are delivered automatically")
        .link("deliveries?handler={about}&state=pending");

    DESTINATION_OPEN = FindingKind::warning("destination.open", HandlerFailing)
        .event_after(10)
        .meaning("A circuit breaker is open or half-open. It is only a notice for about 30 seconds with the default \
                  settings, or if an operator opened it or paused the handler.")
        .advice("Fix the destination, and delivery resumes automatically. `hookgate breakers list` shows when it is \
                 tried next, and `hookgate breakers close {about}` resumes it now")
        .link("breakers");

    HANDLER_UNSERVED = FindingKind::error("handler.unserved", HandlerFailing)
        .explained_by(&[Stalled])
        .meaning("No worker has run this handler for a minute. It is only a notice if no jobs are waiting, or if a \
                  higher `registry.release` has removed the forward.")
        .advice("Start a worker that has this handler. If you removed it, cancel its jobs with `hookgate handlers retire \
                 {about}`")
        .link("handlers/{about}");

    LANE_HALTED = FindingKind::error("lane.halted", HandlerFailing)
        .meaning("A failed job has halted a lane.")
        .advice("Find the error with `hookgate lanes list --state halted`, fix it, and run `hookgate lanes resume \
                 LANE`")
        .link("lanes?state=halted&handler={about}");

    JOB_RETRYING = FindingKind::warning("job.retrying", HandlerFailing)
        .event_after(30)
        .meaning("Jobs have failed and will be retried. It is only a notice until a job has failed five times and has \
                  been failing for 30 minutes, has kept a later event waiting for five minutes, or is left from an \
                  outage that was an incident, or until ten jobs have been failing for five minutes. Paused jobs do not count.")
        .advice("Run `hookgate failures` to see why. The jobs are retried automatically. To give up on one, run \
                 `hookgate jobs cancel --handler {about} --delivery ID`")
        .link("deliveries?handler={about}&state=retrying");

    QUEUE_OLD = FindingKind::warning("queue.old", HandlerFailing)
        .explained_by(&[Storage, Stalled])
        .event_after(30)
        .meaning("A job has been ready to run for five minutes. Waiting for a pause, a rate limit, a tenant's \
                  limit, or a blocked or halted lane does not count.")
        .advice("Run `hookgate jobs list --handler {about}` to see what is waiting. If the handler is slower than \
                 usual, find out why. If it can take more requests at once, raise its `concurrency`")
        .link("deliveries?handler={about}&state=pending");

    PROXY_UNREACHABLE = FindingKind::error("proxy.unreachable", HandlerFailing)
        .event_after(70)
        .meaning("The [proxy's](../apis/idempotency.md) latest attempt in the last hour did not reach the API, or \
                  got a 503 or a router's 404 that left the idempotency key unused. An outage of under two minutes \
                  is reported for only one more minute.")
        .advice("Check that the API is running. Callers get an error and can retry. This resolves when a request \
                 reaches the API");

    COMPENSATION_DEAD = FindingKind::critical("compensation.dead", DeadJobs)
        .meaning("A compensation failed or was cancelled, so the call that it should undo is still in effect.")
        .advice("Find them with `hookgate deliveries list --source @outbox --state dead`. Replay them, or undo the \
                 steps manually")
        .link("deliveries?source=@outbox&state=dead");

    JOB_DEAD = FindingKind::error("job.dead", DeadJobs)
        .explained_by(&[HandlerFailing])
        .meaning("Jobs are no longer being retried. The finding lasts until they are replayed, dismissed, moved, \
                  erased or expired. Cancelled and rejected jobs do not count, except for a call with an unknown \
                  outcome that nobody reviewed within `hold_for`.")
        .advice("Run `hookgate failures` to see why. Then retry them with `hookgate replay --handler {about} \
                 --state dead`, or give up with `hookgate jobs dismiss --handler {about} --yes`")
        .link("deliveries?handler={about}&state=dead");

    JOB_OVERTAKEN = FindingKind::error("job.overtaken", DeadJobs)
        .meaning("A handler rejected events of a type that it had never accepted or no longer handles, and later events of \
                  their records went ahead. Their jobs are dead, so that they can't overwrite newer data. Each \
                  handler and type has its own finding, which lasts until the jobs are replayed or dismissed.")
        .advice("If the handler needs this type, fix it. `hookgate replay --handler {handler} --event '{event_type}' \
                 --state dead --run-later-events --plan` then shows how to run these events and the later ones in \
                 order. Otherwise list only the types that it needs in `events`, and run `hookgate jobs dismiss \
                 --handler {handler} --event '{event_type}' --yes`")
        .link("deliveries?handler={handler}&state=dead");

    STEP_UNSETTLED = FindingKind::critical("step.unsettled", NeedsReview)
        .explained_by(&[DeadJobs])
        .meaning("A job ended in the middle of an external call that nothing will undo. The finding lasts three \
                  days, or until you replay the job.")
        .advice("Check the external system. `hookgate deliveries show {delivery}` shows the latest call. Then \
                 replay the job, or mute this incident")
        .link("deliveries/{delivery}");

    PROXY_LATE_ANSWER = FindingKind::error("proxy.late_answer", NeedsReview)
        .meaning("In the last day, someone confirmed a request as successful, and the API's late response was not a \
                  success.")
        .advice("The caller is told that the request succeeded. Check the API, and run `hookgate held free` if it \
                 did not")
        .link("held?state=confirmed");

    JOB_HELD = FindingKind::warning("job.held", NeedsReview)
        .meaning("Jobs or proxied requests need approval or review.")
        .advice("Review them with `hookgate held list`, then run `hookgate held approve ID --reason TEXT` or \
                 `hookgate held reject ID --reason TEXT`. If the work is already done, run `hookgate held confirm ID \
                 --reason TEXT` instead")
        .link("held");

    PROXY_UNSETTLED = FindingKind::warning("proxy.unsettled", NeedsReview)
        .meaning("A request with an unknown outcome has waited longer than `hold_for`. The finding lasts until \
                  someone decides or the key expires.")
        .advice("List them with `hookgate held list --state expired`. Check each at the API, then confirm, approve \
                 or reject it")
        .link("held?state=expired");

    APPROVAL_UNUSED = FindingKind::warning("approval.unused", NeedsReview)
        .meaning("A request was approved, but its caller has not retried it. For the first 15 minutes, the severity \
                  is info.")
        .advice("An approved request is sent only when its caller retries it unchanged. List them with `hookgate \
                 held list --state approved`, or cancel an approval with `hookgate held withdraw`")
        .link("held?state=approved");

    PROXY_REKEYED = FindingKind::warning("proxy.rekeyed", NeedsReview)
        .meaning("A start or reload changed the idempotency keys of proxied requests or tool calls, or removed an \
                  approval requirement. The severity drops to info after an hour. A removed approval requirement is \
                  a warning only if a rollback removed it.")
        .advice("If that was not intended, restore the previous configuration. Otherwise, check the API for \
                 duplicates");

    ANSWER_DOUBTED = FindingKind::warning("answer.doubted", NeedsReview)
        .meaning("A forward got a 2xx response that contained an error or a web page, and counted it as a success. \
                  After an hour, it is listed as info for a week.")
        .advice("Inspect the latest with `hookgate deliveries show {delivery}`, and add a rule to the forward's \
                 `answers`: { status = \"2xx\", means = \"done\" } accepts them all. If the events were not \
                 processed, replay them with --force")
        .link("deliveries/{delivery}");

    DATABASE_WENT_BACK = FindingKind::critical("database.went_back", MissingEvents)
        .meaning("A running gateway found that its database was [restored, or lost commits in a \
                  failover](../reference/backup.md#restore-while-gateways-are-running). It is listed for a day. It is \
                  critical only in the first hour and only if an acknowledged delivery is missing; otherwise it is \
                  info.")
        .advice("Keys and configuration were restored automatically. Have providers without reconciliation resend \
                 the events of that period, and repeat any endpoint changes, pauses, legal holds and erasures");

    ENDPOINT_GONE = FindingKind::error("endpoint.gone", MissingEvents)
        .meaning("The provider has no registration for this source.")
        .advice("Register the source's URL at the provider, then run `hookgate repair {about}`")
        .link("sources/{about}");

    ENDPOINT_DISABLED = FindingKind::error("endpoint.disabled", MissingEvents)
        .explained_by(&[Rejected])
        .meaning("The provider has disabled the registration.")
        .advice("Enable the webhook at the provider, then run `hookgate repair {about}`")
        .link("sources/{about}");

    ENDPOINT_ELSEWHERE = FindingKind::error("endpoint.elsewhere", MissingEvents)
        .explained_by(&[Rejected])
        .meaning("The registration points to another URL.")
        .advice("Correct the URL at the provider, then run `hookgate repair {about}`")
        .link("sources/{about}");

    ENDPOINT_LACKS_EVENTS = FindingKind::warning("endpoint.lacks_events", MissingEvents)
        .meaning("The registration lacks an event type that a handler subscribes to.")
        .advice("Add the event types at the provider, then run `hookgate repair {about}`")
        .link("sources/{about}");

    SOURCE_SILENT = FindingKind::warning("source.silent", MissingEvents)
        .explained_by(&[Storage, Rejected])
        .meaning("A source has received nothing for longer than its `max_silence`. Without that option: a source that \
                  usually has steady traffic has received nothing for much longer than ever before.")
        .advice("Check that the webhook is still enabled at the provider")
        .link("sources/{about}");

    REPAIR_MISSING = FindingKind::error("repair.missing", MissingEvents)
        .explained_by(&[Storage, Rejected])
        .meaning("Events never arrived, and recovering them has failed or taken five minutes. Until then it is a \
                  notice.")
        .advice("List them with `hookgate repair missing {about}`")
        .link("sources/{about}");

    REPAIR_GAP = FindingKind::error("repair.gap", MissingEvents)
        .meaning("Some events need manual review or can no longer be recovered. The finding lasts until you run or \
                  dismiss the gap.")
        .advice("Review the gap with `hookgate repair {about}`, then run or dismiss it")
        .link("sources/{about}");

    SOURCE_GAP = FindingKind::error("source.gap", MissingEvents)
        // After a database outage, another gateway may yet report that it has accepted the webhooks.
        .event_after(15)
        .meaning("No gateway accepted a source's webhooks for over a minute, and for [longer than its provider is \
                  known to retry](../receive/reconciliation.md#after-downtime). The source has no `repair` table. The \
                  finding lasts until you acknowledge its incident.")
        .advice("Have the provider resend the webhooks of that period, or fetch what has changed from its API. Then \
                 run `hookgate incidents ack missing_events:{about}`")
        .link("sources/{about}");

    SOURCE_UNTYPED = FindingKind::error("source.untyped", MissingEvents)
        .meaning("Deliveries in the last day reached no handler because they had no event type. The newest 2,000 are \
                  checked.")
        .advice("Check the source's `event_type`. List them with `hookgate deliveries list --source {about} --state \
                 unrouted`, and run them with `hookgate replay ID --handler NAME --force`")
        .link("deliveries?source={about}&state=unrouted");

    DELIVERY_PARKED = FindingKind::warning("delivery.parked", MissingEvents)
        .without_event()
        .meaning("A delivery was stored without running, and runs only if you replay it. The severity drops to info \
                  after a day. The newest 2,000 deliveries and conflicts are checked.")
        .advice("List them with `hookgate deliveries list --source {about} --state conflict`, and replay those that \
                 should run")
        .link("deliveries?source={about}&state=conflict");

    HANDLER_MISSED = FindingKind::error("handler.missed", MissingEvents)
        .meaning("Events [missed a handler](../reference/configuration-changes.md#events-that-missed-a-handler) and did \
                  not run by themselves. The finding lasts until you run or dismiss them.")
        .advice("Run them with `hookgate handlers catch-up {about}`, or dismiss them with `hookgate handlers \
                 catch-up {about} --dismiss`")
        .link("handlers/{about}");

    CONDITION_UNMATCHED = FindingKind::warning("condition.unmatched", MissingEvents)
        .meaning("A handler's `when` filter excludes all recent events, because they lack a field or it has a \
                  different type. If the test is `exists = true`, the severity is info.")
        .advice("Compare `when` with `hookgate deliveries show {delivery}`. Correct it, and replay the events that \
                 you need with `hookgate replay ID --handler {about}`")
        .link("deliveries/{delivery}");

    INTAKE_SET_ASIDE = FindingKind::error("intake.set_aside", MissingEvents)
        .meaning("The log contains an entry that [can't be stored in \
                  Postgres](../reference/high-availability.md#retry-or-discard-entries-that-were-set-aside).")
        .advice("Run `hookgate intake` to see the reason for each, and what to do")
        .link("intake");

    INTAKE_STRANDED = FindingKind::error("intake.stranded", MissingEvents)
        .meaning("The folder of a previous local log is unreadable.")
        .advice("Make the folder readable, then restart the gateway")
        .link("intake");

    DATABASE_PRIVILEGE = FindingKind::critical("database.privilege", AtRisk)
        .explained_by(&[Storage])
        .meaning("The database role lacks a privilege.")
        .advice("Grant the privilege. Gateways can't start without it");

    PARTITIONS_MISSING = FindingKind::critical("partitions.missing", AtRisk)
        .explained_by(&[Storage])
        .meaning("A table partition is missing, so today's or tomorrow's webhooks can't be stored.")
        .advice("Run `hookgate migrate`, which creates them or reports why it can't");

    MAINTENANCE_FAILING = FindingKind::error("maintenance.failing", AtRisk)
        .explained_by(&[Storage])
        .subject("database")
        .meaning("A maintenance task fails, or has been timing out for an hour. `about` names the task: `archive` \
                  (expired days can't be archived), `archive_bucket` (the periodic bucket check fails) or `erasure` \
                  (an erasure is waiting for the archive), for example.")
        .advice("Fix the error. The task is retried automatically");

    STORE_FOREIGN = FindingKind::error("store.foreign", AtRisk)
        .meaning("The intake log or archive [belongs to another \
                  database](../reference/backup.md#move-to-another-database), so this gateway does not modify it.")
        .advice("If this database is a copy, give its gateways a different `{about}`. If it has permanently \
                 replaced the other one, run `hookgate config take-over`");

    INTAKE_BUCKET_AWAY = FindingKind::error("intake.bucket_away", AtRisk)
        .meaning("Listing, writing, reading or deleting in the bucket fails. Each gateway checks every 20 seconds, \
                  and stays ready as long as Postgres works.")
        .advice("Check the bucket and its credentials. Until it works, senders get 503 during a database outage, \
                 and buffered requests stay in the bucket")
        .link("intake");

    INTAKE_DISK_FAILING = FindingKind::error("intake.disk_failing", AtRisk)
        .explained_by(&[Storage])
        .meaning("The disk of a local log is full, read-only or unresponsive, or the log file was deleted. The \
                  gateway checks every ten seconds, and stays ready as long as Postgres works.")
        .advice("Free up space on the disk, or make it writable. Until then, senders get 503 during a database \
                 outage")
        .link("intake");

    BACKFILL_STOPPED = FindingKind::warning("backfill.stopped", AtRisk)
        .explained_by(&[Storage, Stalled, HandlerFailing])
        .meaning("A backfill has failed or has made no progress for ten minutes, or its table has lost its rows.")
        .advice("Fix the cause and run `hookgate backfill {about}`, or give up with `hookgate backfill {about} \
                 --cancel`")
        .link("handlers/{about}");

    REPAIR_FAILING = FindingKind::error("repair.failing", AtRisk)
        .meaning("Reconciliation has failed three times in a row, or for five minutes. Until then it is a notice.")
        .advice("Fix the error. Reconciliation is retried automatically, or you can run `hookgate repair {about}` \
                 now")
        .link("sources/{about}");

    REPAIR_OVERDUE = FindingKind::warning("repair.overdue", AtRisk)
        .explained_by(&[Storage])
        .event_after(60)
        .meaning("Reconciliation has been due for five minutes, and no gateway is running it.")
        .advice("Start a process that has the `ingest` role and this source's `repair` setting")
        .link("sources/{about}");

    RETENTION_SHORTENED = FindingKind::warning("retention.shortened", AtRisk)
        .meaning("A shorter retention period is waiting for confirmation.")
        .advice("Confirm it with `hookgate config confirm`, or restore the previous setting");

    LEGAL_HOLD_LEFT_BEHIND = FindingKind::warning("legal_hold.left_behind", AtRisk)
        .meaning("The source of a legal hold no longer exists. It may have a new name that the hold does not cover.")
        .advice("If the source was renamed, run `hookgate legal-holds add --source NEW --reason TEXT`");

    ARCHIVE_UNADOPTED = FindingKind::warning("archive.unadopted", AtRisk)
        .without_event()
        .meaning("The archive has [objects that this database does not \
                  know](../reference/retention.md#if-the-database-was-lost). The severity is info if another database \
                  wrote them.")
        .advice("Run `hookgate archive adopt`. Until then, restores and erasures miss these objects");

    DELIVERY_ID_UNMATCHED = FindingKind::warning("delivery_id.unmatched", AtRisk)
        .meaning("A source's own `delivery_id` matches none of its deliveries of the last week (at least five), so they \
                  are not deduplicated. The newest 2,000 deliveries of all sources are checked.")
        .advice("Find the event's id with `hookgate deliveries show {delivery}`, and correct the source's `delivery_id`. \
                 If the sender has no ids, remove the option")
        .link("deliveries/{delivery}");

    CHECK_FAILED = FindingKind::error("check.failing", AtRisk)
        .explained_by(&[Storage])
        .subject("database")
        .event_after(120)
        .meaning("Hookgate could not check for one of these findings. No incident resolves in the meantime.")
        .advice("Other problems may go unnoticed. Look for locks or missing privileges in Postgres");

    PAUSE_ACTIVE = FindingKind::notice("pause.active")
        .meaning("A [pause](../operate/replay.md#pause-and-resume) is active.")
        .advice("To end it, run `hookgate resume` with the arguments that named what to pause")
        .link("handlers");

    PAUSE_LONG = FindingKind::notice("pause.long")
        .with_event()
        .meaning("Jobs have waited behind a pause for a day. The event is sent once for each pause.")
        .advice("If the pause was forgotten, run `hookgate resume` with the arguments that named what to pause")
        .link("handlers");

    PAUSE_MORE = FindingKind::notice("pause.more")
        .meaning("More than 20 tenants and customer endpoints are paused. This finding summarises the rest.")
        .advice("`hookgate status --json` lists all of them under `pauses`");

    HANDLER_UNSEARCHED = FindingKind::notice("handler.unsearched")
        .meaning("The search for events that missed a handler has been running for a minute.")
        .advice("If this persists, check the gateway's log")
        .link("handlers/{about}");

    OUTBOX_UNROUTED = FindingKind::notice("outbox.unrouted")
        .meaning("Messages that applications published in the last day matched no handler. The severity is info if \
                  any handler subscribes to `@outbox`. The newest 2,000 deliveries are checked.")
        .advice("Add a forward with `from = \"@outbox\"`. List the messages with `hookgate deliveries list --source \
                 @outbox --state unrouted`")
        .link("deliveries?source=@outbox&state=unrouted");

    LANE_PAUSED = FindingKind::notice("lane.paused")
        .meaning("A lane is paused.")
        .advice("List them with `hookgate lanes list --state paused`, and continue with `hookgate lanes resume \
                 LANE`")
        .link("lanes?state=paused&handler={about}");

    LANE_UNDECIDED = FindingKind::notice("lane.undecided")
        .meaning("A newer event superseded a job that was held because of a call with an unknown outcome.")
        .advice("Check that call in the other system. `hookgate deliveries show {delivery}` shows its key")
        .link("deliveries/{delivery}");

    LANE_UNFINISHED = FindingKind::info("lane.unfinished")
        .meaning("A newer event superseded a job between two attempts, so that job may have done part of its work.")
        .advice("The handler may have done part of its work: see `hookgate deliveries show {delivery}`. If every \
                 event must finish, use `order = \"lane\"`")
        .link("deliveries/{delivery}");

    LANE_UNTOLD_TIE = FindingKind::info("lane.untold_tie")
        .meaning("A late event was skipped because an event with the same version had already run, although its \
                  content does not show that it is the older one.")
        .advice("It may have been the newer one. Compare `hookgate deliveries show {delivery}` with the object at \
                 the provider")
        .link("deliveries/{delivery}");

    LANE_FORMER = FindingKind::info("lane.former")
        .meaning("Jobs from before a change to `ordering_key` or `version` are still queued.")
        .advice("This ends when the jobs have run. `hookgate lanes list --handler {about}` shows the lanes")
        .link("lanes?state=all&handler={about}");

    DELIVERY_CONFLICT = FindingKind::info("delivery.conflict")
        .with_event()
        .meaning("A known event id arrived with a different body.")
        .advice("Inspect it with `hookgate deliveries show {delivery}`")
        .link("deliveries/{delivery}");

    SECRET_UNUSED = FindingKind::info("secret.unused")
        .with_event()
        .meaning("A signing secret has been unused for a week, while another was used in the last day.")
        .advice("Remove it if the provider no longer uses it. `hookgate sources show {about}` shows which one it is")
        .link("sources/{about}");

    TENANT_UNPAUSED = FindingKind::notice("tenant.unpaused")
        .meaning("Tenants are paused, but the pause is not enforced because `tenant_from` was removed.")
        .advice("Set `tenant_from` again, or end the pauses")
        .link("sources/{about}");

    TENANT_MIXED = FindingKind::info("tenant.mixed")
        .meaning("Some of the newest 5,000 deliveries contain events of several tenants.")
        .advice("Handlers, filters, pauses and limits see no tenant for such a request. A legal hold on any of its \
                 tenants protects it, and erasing any of them erases it once it has no pending or dead jobs")
        .link("sources/{about}");

    TENANT_MISSING = FindingKind::info("tenant.missing")
        .meaning("A source has `tenant_from`, but none of its deliveries among the newest 5,000 names a tenant.")
        .advice("Compare the source's `tenant_from` with a request in `hookgate deliveries show`")
        .link("deliveries?source={about}");

    TENANT_FORMER = FindingKind::info("tenant.former")
        .meaning("Jobs from before the current `tenant_from` setting are still queued.")
        .advice("Until these jobs have run, pauses, limits and job lists use their previous tenant")
        .link("sources/{about}");

    REPAIR_RECOVERED = FindingKind::info("repair.recovered")
        .explained_by(&[Rejected, MissingEvents])
        .with_event()
        .meaning("Missed events were recovered in the last hour.")
        .advice("Unless the gateway was down, check that the provider can reach it")
        .link("sources/{about}");

    TABLE_EXPOSED = FindingKind::notice("table.exposed")
        .meaning("A [public role](tables.md#who-can-read-a-table), such as Supabase's `anon`, can read or change a \
                  forward's table, a view of it, or `hookgate_guards`.")
        .advice("Run that statement as the owner, or enable row-level security. The notice ends about a minute later");

    SOURCE_API_VERSION = FindingKind::info("source.api_version")
        .meaning("In the last week, a source's webhooks changed to another version of the provider's API. The notice \
                  lists the fields that disappeared.")
        .advice("Check that your handlers and SQL views work with the new version")
        .link("sources/{about}");

    REPAIR_UNAVAILABLE = FindingKind::notice("repair.unavailable")
        .meaning("[Default reconciliation](../receive/reconciliation.md#reconciliation-by-default) does not work, for \
                  example because the API key lacks a permission. Webhooks are still received.")
        .advice("Fix the cause and run `hookgate repair {about}`, or turn reconciliation off with `api.repair = false`")
        .link("sources/{about}");

    REPAIR_EDITED = FindingKind::info("repair.edited")
        .meaning("In the last day, the registration changed between two polls. The provider does not show whether it \
                  had other settings in between.")
        .advice("If the webhook had a different URL, state or event types in between, compare your data for that \
                 period with the provider's")
        .link("sources/{about}");

    REPAIR_ASSUMED = FindingKind::info("repair.assumed")
        .meaning("In the last day, hookgate assumed that events were meant for this source, and the provider can't \
                  confirm it.")
        .advice("The provider can't confirm this. If it is wrong, another receiver may also have handled these \
                 events. The gateway's log has their times")
        .link("sources/{about}");

    ENDPOINT_REMARK = FindingKind::info("endpoint.remark")
        .meaning("The registration has a minor difference, such as another API version.")
        .advice("Check the webhook's settings at the provider")
        .link("sources/{about}");

    INTAKE_WAITING = FindingKind::notice("intake.waiting")
        .explained_by(&[Storage])
        .meaning("Deliveries are buffered in the [intake log](../deploy/high-availability.md#the-intake-log). If \
                  they keep waiting while Postgres is up, check that a process with the `ingest` role can reach both \
                  the log and Postgres.")
        .advice("They are stored as soon as the database accepts them. `hookgate intake` shows the progress")
        .link("intake");

    INTAKE_ORDER_UNCHECKED = FindingKind::info("intake.order_unchecked")
        .meaning("In the last ten minutes, a request went straight to Postgres because the bucket did not respond in \
                  time. Any event that it overtook is marked `out_of_order`.")
        .advice("Check the bucket's latency. Events that were buffered at the time may be marked `out_of_order`")
        .link("intake");

    INTAKE_NOT_SHARED = FindingKind::info("intake.not_shared")
        .meaning("A handler needs ordering, but the gateways use separate logs.")
        .advice("To preserve order, give every gateway `intake.log = \"s3\"` and the same `intake.url`")
        .link("intake");

    SOURCE_SHORT_GAP = FindingKind::info("source.short_gap")
        .meaning("In the last day, no gateway accepted a source's webhooks for up to a minute, as in a restart. Its \
                  provider is [not known to retry](../receive/reconciliation.md#after-downtime), and the source has no \
                  `repair` table.")
        .advice("Look in the provider's delivery log for webhooks that failed at that time, and have it resend them")
        .link("sources/{about}");

    DATABASE_OUTAGE = FindingKind::info("database.outage")
        .meaning("In the last day, a gateway could not write to Postgres for at least 30 seconds, or rejected a \
                  webhook during a shorter outage.")
        .advice("There is nothing to do, unless `intake.unbuffered` or `source.gap` is reported too");

    INTAKE_UNBUFFERED = FindingKind::info("intake.unbuffered")
        .meaning("During a database outage in the last day, a gateway had no usable intake log, or rejected a webhook \
                  without buffering it.")
        .advice("If a provider neither retries nor has reconciliation, have it resend the webhooks of that time");

    DATABASE_UNWATCHED = FindingKind::info("database.unwatched")
        .meaning("In the last day, Postgres started while no gateway was running. Hookgate can't distinguish that \
                  from [a restored disk snapshot](../deploy/backup.md#after-a-restore), which matters for commands \
                  and proxies.")
        .advice("After an ordinary restart, there is nothing to do. If the disk was restored from a snapshot, \
                 commands and proxied requests of that period can run twice: run `select hookgate.note_restore()`, \
                 and check for duplicates");

    CONFIG_NOT_IN_FORCE = FindingKind::notice("config.not_in_force")
        .meaning("A process's configuration differs from the active one.")
        .advice("Finish the deploy, or run `hookgate reload --force` to activate this configuration");

    PROXY_RESTORED = FindingKind::info("proxy.restored")
        .with_event()
        .meaning("The database was restored or lost commits in the last day, so the proxy may have lost idempotency \
                  keys.")
        .advice("If the database lost commits, retries of requests from that period are sent again. Have the \
                 callers stop those retries, and check the API for duplicates");

    PROXY_UPGRADED = FindingKind::info("proxy.upgraded")
        .with_event()
        .meaning("Some keys were stored by an older release, which recorded less about callers. This is listed for a \
                  day.")
        .advice("These keys don't distinguish hosts, and don't recognise a retry whose token and content have both \
                 changed. If the database came from a backup, retries of later requests are sent again, possibly \
                 with different keys");

    PROXY_OTHER_CALLER = FindingKind::info("proxy.other_caller")
        .with_event()
        .meaning("In the last day, a request got 409 `other-caller` because it reused a key with different \
                  credentials or headers.")
        .advice("This is expected after a token renewal. If a header changes between retries, list only those that \
                 identify a caller in `credentials`. If two callers share a key, the second is never served: \
                 add their account to the route's `key`, or set `credentials` and `credentials_rotate = false`");

    LOOKUP_RESENT = FindingKind::info("lookup.resent")
        .with_event()
        .meaning("In the last day, a forward or proxy resent a request because its lookup found nothing.")
        .advice("It took effect twice if the API took longer than `lookup_wait`, or if the 404 came from a router. \
                 In that case, raise `lookup_wait`, or describe the API's own 404 in `answers`. The gateway's log \
                 has each key");
}
