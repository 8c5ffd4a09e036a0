//! The routes whose subject can't be replaced by another between what an operator sees and the action.

/// Each reason, with the routes that it applies to.
pub(super) const NOTHING_TO_ALTER: &[(&str, &[&str])] = &[
    (
        "The request has an id, a name or a code that always means the same thing.",
        &[
            "/archive/discard",
            "/archive/restores/{id}/release",
            "/backfills/{id}/cancel",
            "/configuration/confirm",
            "/erasures/{id}/cancel",
            "/handlers/{name}/forget-type",
            "/held/{id}/withdraw",
            "/incidents/acknowledge",
            "/incidents/mute",
            "/incidents/unmute",
            "/legal-holds/{id}/release",
            "/repairs/{id}/cancel",
            "/replays/{id}/cancel",
            "/replays/{id}/pause",
            "/replays/{id}/resume",
            "/sources/{name}/forget",
            "/tenant-tokens/{id}/revoke",
        ],
    ),
    (
        "The request names the objects, the gap or the proxied request that was shown. Without that, it asks for whatever is there.",
        &[
            "/held/free",
            "/intake/set-aside/discard",
            "/intake/set-aside/retry",
            "/sources/{name}/gaps/dismiss",
        ],
    ),
    (
        "It only changes when jobs start. None is added, dropped or approved.",
        &[
            "/breakers/close",
            "/breakers/open",
            "/handlers/{name}/retry",
            "/lanes/{id}/pause",
            "/pause",
            "/resume",
        ],
    ),
    (
        "It creates what the request describes, and selects nothing that exists.",
        &[
            "/incidents/test",
            "/sources/{name}/pair",
            "/sources/{name}/test-events",
            "/tenant-tokens",
        ],
    ),
    (
        "It only protects or brings back stored data, and runs no job.",
        &["/archive/adopt", "/archive/restores", "/legal-holds"],
    ),
    (
        "Its subject is at the provider. The request names the time range, the gap or the kinds of object.",
        &["/backfills", "/sources/{name}/repair"],
    ),
    (
        "Its subject is this gateway's configuration file.",
        &["/configuration/take-over", "/reload"],
    ),
    (
        "A worker calls it, and a claim token guards each job.",
        &[
            "/pull/{name}/ack",
            "/pull/{name}/claim",
            "/pull/{name}/extend",
            "/pull/{name}/nack",
        ],
    ),
    (
        "It only changes what is reported. The requests stay, and later ones are reported again.",
        &["/refusals/dismiss"],
    ),
    ("It stores nothing.", &["/trials"]),
    (
        "It only concerns the caller's own session.",
        &["/login", "/logout", "/oidc-finish", "/oidc-start"],
    ),
];
