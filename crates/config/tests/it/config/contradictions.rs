//! Settings that contradict each other are reported in one sentence that names all of them.

use hookgate_config::{Settings, Severity};

use super::{BILLING, SECRETS, STRIPE, load};

fn found(text: &str) -> Vec<(Severity, String)> {
    let config: Settings = load(text, &SECRETS).unwrap();
    config
        .contradictions()
        .into_iter()
        .map(|problem| (problem.severity, problem.sentence))
        .collect()
}

#[test]
fn default_config_has_no_warnings_or_errors() {
    let problems = found("");
    assert!(problems.is_empty(), "{problems:?}");
}

#[test]
fn each_contradiction_names_both_settings() {
    use Severity::{Error, Note, Warning};
    let forward = |line: &str| format!("{STRIPE}{BILLING}{line}\n");
    let to = |url: &str| forward("").replace("http://127.0.0.1:3000/hooks/stripe", url);
    let github = STRIPE.replace("stripe", "github");
    let bare = "[source.stripe]\nprovider = \"hmac\"\nsecrets = [{ env = \"STRIPE_SECRET\" }]\nhmac = { header = \"x-signature\" }\n";
    let db = "[database]\nurl = \"postgres://db/x\"\n";
    let of = |provider: &str| STRIPE.replace("\"stripe\"", &format!("{provider:?}"));
    let table: Vec<(String, Severity, &[&str])> = vec![
        (
            format!("{STRIPE}{db}pooler = true\n"),
            Error,
            &[
                "`database.listen` and `database.pooler` are both on",
                "set `database.listen` to false",
            ],
        ),
        (
            format!("{STRIPE}[database]\npooler = true\nlisten = false\n"),
            Error,
            &["`database.pooler` is on and there is no `database.url`"],
        ),
        (
            "[secrets]\nseal_payloads = true".into(),
            Error,
            &["`secrets.seal_payloads` is on and `secrets.sealing_key` is not set"],
        ),
        (
            of("okta"),
            Warning,
            &[
                "Okta does not sign the whole body",
                "set `source.stripe.url_key`",
            ],
        ),
        (
            of("github"),
            Note,
            &[
                "`source.stripe`: the delivery id is not signed",
                "`replay_guard = \"park\"`",
            ],
        ),
        (
            of("sentry"),
            Note,
            &["`source.stripe`: the event type is not signed"],
        ),
        (
            of("twilio"),
            Warning,
            &[
                "`server.public_url` or `source.stripe.public_url`, or else `server.trusted_proxies`",
            ],
        ),
        (
            format!("[server]\npublic_url = \"https://x/?a\"\n{STRIPE}"),
            Error,
            &["`server.public_url` is not an http or https URL without query"],
        ),
        (
            format!("{STRIPE}public_url = \"hooks.test\""),
            Error,
            &["`source.stripe.public_url` is not an http or https URL"],
        ),
        (
            "[server]\ntrusted_proxies = [\"0.0.0.0/0\"]".into(),
            Warning,
            &["`server.trusted_proxies` includes every IP address"],
        ),
        (
            "[worker]\nlease = \"14s\"".into(),
            Error,
            &["`worker.lease` (14s)", "`worker.heartbeat` (5s)"],
        ),
        (
            "[handler_defaults]\ntimeout = \"2m\"".into(),
            Warning,
            &[
                "`handler_defaults.timeout` (2m)",
                "`server.shutdown_grace` (30s)",
            ],
        ),
        (
            forward("respond = true\norder = \"lane\""),
            Error,
            &[
                "`forward.billing.respond` is true",
                "`forward.billing.order` is \"lane\"",
            ],
        ),
        (
            forward(&format!(
                "respond = true\n{}",
                BILLING.replace("billing", "other")
            )) + "respond = true\n",
            Error,
            &["`forward.billing.respond` and `forward.other.respond` are both true"],
        ),
        (
            format!("{STRIPE}respond_within = \"0s\""),
            Error,
            &["`source.stripe.respond_within` is 0"],
        ),
        (
            format!("{STRIPE}respond_within = \"1h\""),
            Warning,
            &[
                "`source.stripe.respond_within` (1h)",
                "waits for a response",
            ],
        ),
        (
            forward("timeout = \"2m\""),
            Warning,
            &[
                "`forward.billing.timeout` (2m)",
                "`server.shutdown_grace` (30s)",
            ],
        ),
        (
            forward("backoff_base = \"2h\""),
            Error,
            &[
                "`forward.billing.backoff_base` (2h)",
                "`forward.billing.backoff_cap` (1h)",
            ],
        ),
        (
            "[retention]\nreceipts = \"60d\"".into(),
            Error,
            &[
                "`retention.receipts` (60d)",
                "`retention.long` (90d)",
                "keep receipts at least as long as payloads",
            ],
        ),
        (
            "[recorder]\nbatch = 5000".into(),
            Error,
            &["`recorder.batch` (5000)", "`recorder.queue` (4096)"],
        ),
        (
            "[recorder]\nbatch_bytes = \"65MB\"".into(),
            Error,
            &[
                "`recorder.batch_bytes` (65MB)",
                "`recorder.queue_bytes` (64MB)",
            ],
        ),
        (
            "[recorder]\nwriters = 9".into(),
            Warning,
            &[
                "`recorder.writers` (9)",
                "`database.ingest_connections` (3)",
            ],
        ),
        (
            "[server]\nbytes_in_flight = \"40MB\"".into(),
            Error,
            &["`server.max_body` (25MB) is more than half of `server.bytes_in_flight` (40MB)"],
        ),
        (
            "[server]\nmax_head = \"4kB\"".into(),
            Error,
            &["`server.max_head` is 4kB", "at least 8kB"],
        ),
        (
            "[server]\nconnections = 0".into(),
            Error,
            &["`server.connections` is 0"],
        ),
        (
            "[server]\nconnections = 1000".into(),
            Warning,
            &[
                "`server.connections_per_peer` (2048)",
                "`server.connections` (1000)",
            ],
        ),
        (
            "[intake]\nlog = 'off'\noverload = true".into(),
            Error,
            &["`intake.overload` is on and `intake.log` is \"off\""],
        ),
        (
            "[server]\nkeep_alive = \"0s\"".into(),
            Error,
            &["`server.keep_alive` is 0"],
        ),
        (
            format!("{STRIPE}peer_rate = \"0/s\""),
            Error,
            &["`source.stripe.peer_rate` is 0"],
        ),
        (
            "[server.tls]\ncert = { file = \"/nowhere.crt\" }\nkey = { file = \"/nowhere.key\" }"
                .into(),
            Error,
            &["`server.tls.cert` (/nowhere.crt) cannot be read"],
        ),
        (
            format!("{STRIPE}allow_from = [\"::/0\"]"),
            Warning,
            &["`source.stripe.allow_from` includes every IP address"],
        ),
        (
            format!(
                "[server]\ntrusted_proxies = [\"0.0.0.0/0\"]\n{STRIPE}allow_from = [\"192.0.2.1\"]"
            ),
            Error,
            &[
                "`source.stripe.allow_from` is set and `server.trusted_proxies` includes every IP address",
            ],
        ),
        (
            format!("[server]\ningest = \"127.0.0.1:8080\"\n{STRIPE}allow_from = [\"192.0.2.1\"]"),
            Warning,
            &[
                "`source.stripe.allow_from` is set",
                "`server.trusted_proxies` is empty",
            ],
        ),
        (
            "[server]\nmax_body = \"300MB\"".into(),
            Error,
            &[
                "`server.max_body` (300MB)",
                "`server.bytes_in_flight` (256MB)",
            ],
        ),
        (
            "[server]\nmax_body = \"65MB\"".into(),
            Error,
            &["`server.max_body` (65MB)", "`recorder.queue_bytes` (64MB)"],
        ),
        (
            format!("{STRIPE}max_body = \"65MB\""),
            Error,
            &[
                "`source.stripe.max_body` (65MB)",
                "`recorder.queue_bytes` (64MB)",
            ],
        ),
        (
            "[server]\nroles = [\"ingest\"]".into(),
            Error,
            &[
                "`server.roles` leaves out worker and operator",
                "`database.url` is not set",
            ],
        ),
        (
            "[server]\nroles = []".into(),
            Error,
            &["`server.roles` is empty"],
        ),
        (
            "[server]\noperator = \"0.0.0.0:8081\"".into(),
            Error,
            &[
                "`server.operator` (0.0.0.0:8081)",
                "`operator.token` is empty",
            ],
        ),
        (
            "[server]\ningest = \"127.0.0.1:8081\"".into(),
            Error,
            &["`server.ingest`", "`server.operator`"],
        ),
        (
            "[server]\npublic_url = \"hooks.example.com\"".into(),
            Error,
            &["`server.public_url` is not an http or https URL"],
        ),
        (
            format!("{STRIPE}{BILLING}{BILLING}"),
            Error,
            &["two [[forward]]s", "\"billing\""],
        ),
        (
            BILLING.into(),
            Error,
            &["`forward.billing.from` is \"stripe\"", "[source.stripe]"],
        ),
        (
            forward("").replace("from = \"stripe\"", "from = \"strip\""),
            Error,
            &["did you mean \"stripe\"?"],
        ),
        (
            forward("").replace("from = \"stripe\"", "from = \"git*\""),
            Warning,
            &["`forward.billing.from` is \"git*\"", "[source.NAME]"],
        ),
        (
            to("http://127.0.0.1:8080/x"),
            Error,
            &["`forward.billing.to`", "`server.ingest`"],
        ),
        (
            to("http://localhost:8080/in/stripe"),
            Error,
            &["`forward.billing.to`", "`server.ingest`"],
        ),
        (
            to("http://[::1]:8080/in/stripe"),
            Error,
            &["`forward.billing.to`", "`server.ingest`"],
        ),
        (
            format!(
                "[server]\npublic_url = \"https://h.example\"\n{}",
                to("https://h.example/in/x")
            ),
            Error,
            &["`forward.billing.to`", "`server.public_url`"],
        ),
        (
            to("http://127.0.0.1:8081/api/v1/replays"),
            Error,
            &["`forward.billing.to`", "`server.operator`"],
        ),
        (
            to("http://169.254.169.254/"),
            Error,
            &[
                "`forward.billing.to` leads to 169.254.169.254",
                "`outbound.allow`",
            ],
        ),
        (
            "[outbound]\nallow = [\"::/0\"]".into(),
            Warning,
            &["`outbound.allow` includes every IP address"],
        ),
        (
            "[recorder]\nbatch = 0".into(),
            Error,
            &["`recorder.batch` is 0"],
        ),
        (
            "[handler_defaults]\nattempts = 0".into(),
            Error,
            &["`handler_defaults.attempts` is 0"],
        ),
        (
            "[worker]\npoll = \"0s\"".into(),
            Error,
            &["`worker.poll` is 0"],
        ),
        (
            "[log]\nlevel = \"info,=,\"".into(),
            Error,
            &["`log.level` is \"info,=,\""],
        ),
        (
            "[log]\nlevel = \"infos\"".into(),
            Error,
            &["`log.level` is \"infos\"", "debug"],
        ),
        (
            "[retention]\nreceipts = \"99999999d\"".into(),
            Error,
            &["`retention.receipts` (99999999d)"],
        ),
        (
            "[server]\ningest = \"0.0.0.0:9000\"\noperator = \"127.0.0.1:9000\"".into(),
            Error,
            &[
                "`server.ingest` (0.0.0.0:9000)",
                "`server.operator` (127.0.0.1:9000)",
            ],
        ),
        (
            format!(
                "{db}[[operator.token]]\nname = \"a\"\nrole = \"read\"\nsecret = {{ env = \"STRIPE_SECRET\" }}\n[[operator.token]]\nname = \"a\"\nrole = \"admin\"\nsecret = {{ env = \"BILLING_SECRET\" }}"
            ),
            Error,
            &["`operator.token`", "\"a\""],
        ),
        (
            format!("[retention]\nlong = \"7d\"\nstandard = \"7d\"\nreceipts = \"20d\"\n{STRIPE}"),
            Error,
            &["`retention.receipts` (20d)", "`source.stripe`", "(30d)"],
        ),
        (
            format!("[server]\nmax_body = \"1MB\"\n{github}"),
            Warning,
            &["`server.max_body` (1MB)", "`source.github`", "(25MB)"],
        ),
        (
            format!("[intake]\nlog = \"off\"\n{github}"),
            Note,
            &[
                "`source.github`: GitHub does not retry automatically",
                "`intake.log` is \"off\"",
            ],
        ),
        (
            format!("[intake]\nlog = \"local\"\n{github}"),
            Severity::Note,
            &["`source.github`: GitHub does not retry automatically"],
        ),
        (
            format!("[intake]\nlog = \"local\"\nsize = \"1MB\"\n{STRIPE}"),
            Error,
            &["`server.max_body` (25MB)", "`intake.size` (1MB)"],
        ),
        (
            bare.into(),
            Warning,
            &["`source.stripe` has no `delivery_id`"],
        ),
        (
            format!("{bare}{BILLING}order = \"lane\""),
            Warning,
            &[
                "`forward.billing.order` is \"lane\"",
                "`source.stripe` has no `ordering_key`",
            ],
        ),
        (
            forward("order = \"latest\"\non_failure = \"halt\""),
            Error,
            &[
                "`forward.billing.on_failure` is \"halt\"",
                "`forward.billing.order` is \"latest\"",
            ],
        ),
        (
            forward("order = \"latest\"") + "[handler_defaults]\non_failure = \"skip\"\n",
            Error,
            &[
                "`forward.billing.on_failure` is \"skip\"",
                "`forward.billing.order` is \"latest\"",
            ],
        ),
        (
            forward("order = \"none\"\non_failure = \"skip\""),
            Error,
            &[
                "`forward.billing.on_failure`",
                "`forward.billing.order` is \"none\"",
            ],
        ),
        (
            forward("order = \"none\"\nblock_for = \"1m\""),
            Error,
            &[
                "`forward.billing.block_for`",
                "`forward.billing.order` is \"none\"",
            ],
        ),
        (
            forward("order = \"latest\"\nblock_for = \"1m\""),
            Error,
            &[
                "`forward.billing.block_for`",
                "`forward.billing.order` is \"latest\"",
            ],
        ),
        (
            forward("order = \"none\"\nreorder_window = \"1s\""),
            Error,
            &["`forward.billing.reorder_window`", "is \"none\""],
        ),
        (
            forward("order = \"lane\"\nreorder_window = \"5001ms\""),
            Error,
            &["`forward.billing.reorder_window` (5001ms) is longer than 5s"],
        ),
        (
            forward("order = \"none\"\nversion = \"json:/rev\""),
            Error,
            &["`forward.billing.version`", "is \"none\""],
        ),
        (
            forward("order = \"lane\"\nordering_key = [\"rev\"]"),
            Error,
            &[
                "`forward.billing.ordering_key` cannot be read",
                "header:NAME",
            ],
        ),
        (
            forward("order = \"lane\"\nversion = []"),
            Error,
            &["`forward.billing.version` is an empty list"],
        ),
    ];
    for (text, severity, naming) in table {
        let problems = found(&text);
        let told = problems.iter().any(|(s, sentence)| {
            *s == severity && naming.iter().all(|part| sentence.contains(part))
        });
        assert!(
            told,
            "{text}\n  expected {severity:?} naming {naming:?}\n  found {problems:#?}"
        );
    }
}

#[test]
fn valid_option_combinations_cause_no_warning_or_error() {
    let forward = format!("{STRIPE}{BILLING}");
    let to = |url: &str| forward.replace("http://127.0.0.1:3000/hooks/stripe", url);
    let table = [
        forward.clone(),
        to("http://10.0.0.7:8080/hooks"),
        to("http://127.0.0.1/x"),
        format!("[database]\nurl = \"postgres://db/x\"\n[server]\nroles = [\"ingest\"]\n{forward}"),
        format!(
            "[server]\noperator = \"0.0.0.0:8081\"\n[[operator.token]]\nname = \"a\"\nrole = \"read\"\nsecret = {{ env = \"STRIPE_SECRET\" }}\n{forward}"
        ),
        format!("[worker]\nlease = \"15s\"\n{forward}"),
        // Options that have no effect are not reported if a forward inherits them from `handler_defaults`.
        format!(
            "{forward}[handler_defaults]\non_failure = \"halt\"\nblock_for = \"1m\"\nreorder_window = \"1s\"\n"
        ),
        format!("{forward}order = \"lane\"\non_failure = \"halt\"\nordering_key = \"json:/id\"\n"),
    ];
    for text in table {
        let problems = found(&text);
        assert!(
            problems
                .iter()
                .all(|(severity, _)| *severity == Severity::Note),
            "{text}\n{problems:#?}"
        );
    }
}

#[test]
fn errors_stop_the_start_and_warnings_do_not() {
    let config = load(
        "[worker]\nlease = \"1s\"\n[recorder]\nbatch = 5000\nwriters = 9",
        &SECRETS,
    )
    .unwrap();
    let refused = config.refuse_contradictions().unwrap_err();
    assert_eq!(refused.sentences().count(), 2, "{refused}");

    let config = load("[recorder]\nwriters = 9", &SECRETS).unwrap();
    let bearable = config.refuse_contradictions().unwrap();
    assert_eq!(
        bearable.iter().map(|p| p.severity).collect::<Vec<_>>(),
        [Severity::Warning]
    );
}

/// A warning about a provider's weak authentication disappears once the configuration follows the warning's advice.
#[test]
fn weak_provider_warning_disappears_once_its_advice_is_followed() {
    let variables = [&SECRETS[..], &[("URL_KEY", "0123456789abcdef")]].concat();
    let okta = STRIPE.replace("\"stripe\"", "\"okta\"") + "url_key = { env = \"URL_KEY\" }\n";
    let twilio = STRIPE.replace("\"stripe\"", "\"twilio\"");
    for text in [
        okta,
        format!("{twilio}public_url = \"https://hooks.test\"\n"),
        format!("[server]\npublic_url = \"https://hooks.test\"\n{twilio}"),
        format!("[server]\ntrusted_proxies = [\"10.0.0.1\"]\n{twilio}"),
    ] {
        let problems = load(&text, &variables).unwrap().contradictions();
        let said = problems
            .iter()
            .any(|p| p.sentence.contains("url_key") || p.sentence.contains("public_url"));
        assert!(!said, "{text}: {problems:?}");
    }
}

#[test]
fn an_unknown_placeholder_in_a_subject_is_a_warning() {
    let severities = |subject: &str| -> Vec<Severity> {
        let forward = "[[forward]]\nname = 'stream'\nfrom = 'stripe'\nto = 'nats://127.0.0.1'";
        let problems = found(&format!("{STRIPE}{forward}\nsubject = '{subject}'")).into_iter();
        problems
            .filter(|(_, said)| said.contains("`forward.stream.subject`"))
            .map(|(severity, _)| severity)
            .collect()
    };
    assert_eq!(severities("hooks.{evnt}"), [Severity::Warning]);
    assert!(severities("hooks.{source}.{event}").is_empty());
}

#[test]
fn a_streams_braces_are_a_hash_tag_unless_they_name_a_part_of_the_event() {
    for (stream, is_doubted) in [
        ("hooks:{type}", true),
        ("{event.type}", true),
        ("{hooks}:{event}", false),
    ] {
        let forward = "[[forward]]\nname = 'app'\nfrom = 'stripe'\nto = 'redis://127.0.0.1'";
        let text = format!("{STRIPE}{forward}\nstream = '{stream}'");
        let problems = super::load_for_dev(&text, &SECRETS)
            .unwrap()
            .contradictions();
        assert_eq!(
            problems
                .iter()
                .any(|it| it.sentence.contains("`forward.app.stream`")),
            is_doubted,
            "{stream}"
        );
    }
}

#[test]
fn queue_and_brokers_keys_suggest_routing_key_and_to() {
    for (theirs, ours) in [("queue", "routing_key"), ("brokers", "to")] {
        let refused = load(&format!("{STRIPE}{BILLING}{theirs} = 'a'"), &SECRETS)
            .unwrap_err()
            .to_string();
        assert!(
            refused.contains(&format!("did you mean `{ours}`?")),
            "{refused}"
        );
    }
}

#[test]
fn a_pull_timeout_may_be_longer_than_the_shutdown_grace() {
    let problems = found(&format!(
        "{STRIPE}[[pull]]\nname = 'jobs'\nfrom = 'stripe'\ntimeout = '2m'"
    ));
    assert!(
        problems
            .iter()
            .all(|(_, said)| !said.contains("shutdown_grace")),
        "{problems:?}"
    );
}

#[test]
fn two_forwards_that_send_one_event_to_one_url_are_reported() {
    use Severity::{Note, Warning};
    const SAME: &str = "127.0.0.1:3000/hooks/stripe";
    const SUBSCRIPTIONS: &str = "events = ['customer.subscription.*']";
    const LIVE: &str = "when = [{ json = '/livemode', equals = true }]";

    let cases = [
        ("", SUBSCRIPTIONS, SAME, Some(Warning)),
        ("", "", "localhost:3000/hooks/stripe/", Some(Warning)),
        ("", LIVE, SAME, Some(Warning)),
        (LIVE, LIVE, SAME, Some(Warning)),
        (LIVE, SUBSCRIPTIONS, SAME, Some(Note)),
        (
            "when = [{ not = { event = 'customer.subscription.*' } }]",
            SUBSCRIPTIONS,
            SAME,
            Some(Note),
        ),
        ("events = ['invoice.*']", SUBSCRIPTIONS, SAME, None),
        ("", "", "127.0.0.1:3000/hooks/mirror", None),
        ("", "", "127.0.0.1:3001/hooks/stripe", None),
    ];
    for (first, second, url, expected) in cases {
        let mirror = BILLING.replace("billing", "mirror").replace(SAME, url);
        let text = format!("{STRIPE}{BILLING}{first}\n{mirror}{second}\n");

        let problem = found(&text)
            .into_iter()
            .find(|(_, it)| it.contains("`forward.billing` and `forward.mirror`"));
        assert_eq!(problem.map(|(severity, _)| severity), expected, "{text}");
    }
}

#[test]
fn a_problem_has_the_path_of_its_option() {
    let text = "\
[handler_defaults]
concurrency = 0

[source.shop]
provider = 'stripe'
secrets = [{ env = 'BLANK' }]
repair = { token = 'rk_test_key', repository = 'acme/shop' }
";
    let settings = super::load_for_dev(text, &[("BLANK", "")]).unwrap();
    let problems = settings.option_problems();
    let options_with = |severity| -> Vec<&str> {
        let matching = problems.iter().filter(|it| it.problem.severity == severity);
        matching.map(|it| it.option.as_str()).collect()
    };

    assert_eq!(
        options_with(Severity::Error),
        [
            "handler_defaults.concurrency",
            "source.shop.repair.repository"
        ]
    );
    assert!(options_with(Severity::Warning).contains(&"source.shop.secrets"));

    let unsupported = &problems[1];
    assert!(unsupported.is_within("source.shop.repair"));
    assert!(unsupported.is_within("source.shop.repair.repository"));
    assert!(!unsupported.is_within("source.sho"));
}
