//! The headers that a forward stores with an event of the benchmark. They are a large part of a server's work, so its
//! own client sends them too.

const ID: &str = "9b4764fe-bcbd-8b72-81bb-c1990d22ac10";

pub(super) const HEADERS: [(&str, &str); 21] = [
    ("accept", "*/*"),
    ("content-type", "application/json"),
    ("hookgate-attempt", "1"),
    ("hookgate-delivery-id", ID),
    ("hookgate-event", "issues.opened"),
    ("hookgate-hops", "1"),
    ("hookgate-method", "POST"),
    ("hookgate-operation-id", ID),
    ("hookgate-replay", "false"),
    ("hookgate-source", "github"),
    ("idempotency-key", ID),
    ("webhook-id", ID),
    ("webhook-timestamp", "1798330022"),
    ("x-bench-event", "8000"),
    ("x-bench-sent", "1798330013817297"),
    ("x-github-delivery", ID),
    ("x-github-event", "issues"),
    ("x-github-hook-id", "292430182"),
    ("x-github-hook-installation-target-id", "79929171"),
    ("x-github-hook-installation-target-type", "repository"),
    (
        "x-hub-signature-256",
        "sha256=79de34fd8376a32e5277f06b7d584cce88d3249eaf14b6da48951a54e1f73983",
    ),
];
