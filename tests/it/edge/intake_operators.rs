//! Tests what operators see of intake logs and can do with them, and erasures in the bucket log.

use futures_util::future::join_all;
use hookgate::Running;
use http::StatusCode;
use serde_json::{Value, json};

use super::intake::{Log, SEALING_KEY, Site, assert_spooled, event};
use crate::support::eventually::eventually;
use crate::support::gateway::{STRIPE_SECRET, client, shorten_intervals, start};
use crate::support::operator::{erase, get, post};
use crate::support::rows::count;
use crate::support::work::execute;

pub(super) const OPERATOR: [(&str, &str); 1] = [("HOOKGATE__SERVER__ROLES", r#"["operator"]"#)];

/// Runs the program in the site's folder, and returns its exit code and all that it printed.
async fn run(site: &Site, line: &str, variables: &[(&str, &str)]) -> (i32, String) {
    let mut command = std::process::Command::new(env!("CARGO_BIN_EXE_hookgate"));
    command
        .current_dir(&site.folder)
        .env_clear()
        .envs(variables.iter().copied())
        .args(line.split_whitespace());
    let output = tokio::task::spawn_blocking(move || command.output())
        .await
        .expect("it ends")
        .expect("it runs");
    (
        output.status.code().expect("a code"),
        String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into(),
    )
}

/// Writes the site's configuration as production wants it, with secrets in files. `more` follows the table `[intake]`.
fn write_configuration(site: &Site, more: &str) {
    let secret = |name: &str, value: &str| {
        std::fs::write(site.folder.join(name), value).expect("written");
        format!("{{ file = {:?} }}", site.folder.join(name))
    };
    let text = format!(
        "{}\n[source.stripe]\nprovider = 'stripe'\nsecrets = [{}]\n[database]\nurl = {}",
        site.settings(more)
            .replace(&format!("{SEALING_KEY:?}"), &secret("key", SEALING_KEY)),
        secret("stripe", STRIPE_SECRET),
        secret("url", &site.database.url()),
    );
    std::fs::write(site.folder.join("hookgate.toml"), text).expect("written");
}

async fn ask(site: &Site, gateway: &Running, line: &str) -> (i32, String) {
    run(
        site,
        &format!(
            "{line} --api http://{}",
            gateway.operator_addr().expect("an address")
        ),
        &[],
    )
    .await
}

pub(super) async fn is_ready(gateway: &Running) -> bool {
    let url = format!(
        "http://{}/readyz",
        gateway.operator_addr().expect("an address")
    );
    client().get(url).send().await.expect("an answer").status() == 200
}

pub(super) async fn finding(gateway: &Running, kind: &str) -> Option<Value> {
    get(gateway, "attention").await["findings"]
        .as_array()?
        .iter()
        .find(|finding| finding["kind"] == kind)
        .cloned()
}

/// Makes the database refuse every delivery, and has one event of each key set aside. Returns the gateway and the ids.
async fn with_refused(site: &Site, keys: &[&str]) -> (Running, Vec<String>) {
    let gateway = site.start("", Vec::new()).await;
    execute(
        &site.pool,
        "create function hookgate.poison() returns trigger language plpgsql as $$
         begin raise exception 'poison' using errcode = '22023'; end $$;
         create trigger poison before insert on hookgate.deliveries for each row execute function hookgate.poison();",
    )
    .await;
    site.proxy.cut();
    let mut ids = Vec::new();
    for key in keys {
        let answer = event(key, 1)
            .send(gateway.ingest_addr().expect("an address"))
            .await;
        assert_spooled(&answer);
        ids.push(answer.id().to_owned());
    }
    site.proxy.open();
    eventually("they are set aside", keys.len(), async || aside(site).len()).await;
    eventually("the database answers", true, async || {
        get(&gateway, "attention").await["ok"].is_boolean()
    })
    .await;
    (gateway, ids)
}

fn aside(site: &Site) -> Vec<String> {
    site.s3().names("intake/aside/")
}

#[tokio::test(flavor = "multi_thread")]
async fn an_operator_only_process_shows_the_bucket_backlog_during_a_database_outage() {
    let site = Site::with(Log::Bucket).await;
    let operator = site
        .start_on(&site.through, "", &OPERATOR, Vec::new())
        .await;
    site.left_in_log().await;
    eventually("it is seen", json!(1), async || {
        get(&operator, "intake").await["deliveries"].clone()
    })
    .await;
    let log = get(&operator, "intake").await;
    assert_eq!(
        (&log["log"], &log["database_away"], &log["bucket"]["fault"]),
        (&json!("s3"), &json!(true), &Value::Null)
    );
    assert!(
        log["oldest"].is_string() && log["bytes"].as_u64() > Some(0),
        "{log}"
    );
    for (command, code) in [("intake", 0), ("status", 3)] {
        let said = ask(&site, &operator, command).await;
        assert!(
            said.0 == code
                && said
                    .1
                    .contains("1 delivery is waiting in the intake log s3://hooks/intake"),
            "{said:?}"
        );
    }

    site.s3().stop();
    eventually("the fault is seen", true, async || {
        get(&operator, "intake").await["bucket"]["fault"].is_string()
    })
    .await;
    assert_eq!(
        get(&operator, "intake").await["deliveries"],
        1,
        "what was last known"
    );
    operator.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "slow: .ci/long slow"]
async fn a_gateway_is_ready_while_either_the_database_or_the_bucket_is_available() {
    shorten_intervals();
    let site = Site::with(Log::Bucket).await;
    let gateway = site.start("", Vec::new()).await;
    site.s3().stop();
    eventually("it is named", true, async || {
        finding(&gateway, "intake.bucket_away").await.is_some()
    })
    .await;
    eventually("ready with the database", true, async || {
        is_ready(&gateway).await
    })
    .await;
    site.proxy.cut();
    eventually("unready with neither", false, async || {
        is_ready(&gateway).await
    })
    .await;
    site.s3().resume();
    eventually("ready with the bucket", true, async || {
        is_ready(&gateway).await
    })
    .await;
    gateway.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn set_aside_objects_are_listed_and_can_be_retried_or_discarded() {
    let site = Site::with(Log::Bucket).await;
    let (gateway, ids) = with_refused(&site, &["in_retried", "in_held"]).await;
    site.s3().put("intake/aside/foreign/notes.txt", "mine");
    let listed = get(&gateway, "intake/set-aside").await;
    let [foreign, retried, held] =
        [0, 1, 2].map(|n| listed["items"][n]["object"].as_str().expect("an object"));
    assert_eq!(
        (foreign, &listed["items"][1]["requests"][0]["id"]),
        ("aside/foreign/notes.txt", &json!(ids[0]))
    );
    let first = get(&gateway, "intake/set-aside?limit=1").await;
    assert_eq!(
        get(
            &gateway,
            &format!(
                "intake/set-aside?cursor={}",
                first["next"].as_str().expect("more")
            )
        )
        .await["items"][0]["object"],
        retried
    );
    let reasons = async || {
        finding(&gateway, "intake.set_aside")
            .await
            .map(|found| found["detail"]["reasons"].clone())
    };
    eventually(
        "it is named",
        Some(json!({"foreign": 1, "refused": 2})),
        reasons,
    )
    .await;
    let (_, said) = ask(&site, &gateway, "intake").await;
    assert!(
        said.contains(retried) && said.contains("foreign: hookgate did not write it"),
        "{said}"
    );

    assert_eq!(
        post(&gateway, "intake/set-aside/discard", json!({}))
            .await
            .0,
        StatusCode::BAD_REQUEST
    );
    site.s3()
        .put("intake/readme.txt", "outside the log's folders");
    let outside = post(
        &gateway,
        "intake/set-aside/discard",
        json!({"objects": ["readme.txt"]}),
    )
    .await;
    assert!(outside.0 == StatusCode::NOT_FOUND && site.s3().get("intake/readme.txt").is_some());

    post(
        &gateway,
        "legal-holds",
        json!({"filter": {"ordering_key": "in_held"}, "reason": "case 12"}),
    )
    .await;
    let said = ask(&site, &gateway, &format!("intake discard {foreign} {held}")).await;
    assert!(
        said.0 == 1 && said.1.contains("1 object is deleted") && said.1.contains("legal hold"),
        "{said:?}"
    );

    execute(&site.pool, "drop trigger poison on hookgate.deliveries").await;
    let said = ask(&site, &gateway, "intake retry --all").await;
    assert_eq!(said.0, 0, "{said:?}");
    site.all_done(2).await;
    assert_eq!(
        (
            aside(&site).len(),
            count(&site.pool, &format!("deliveries where id = '{}'", ids[0])).await
        ),
        (0, 1)
    );
    assert_eq!(
        count(&site.pool, "audit where action = 'intake.discard'").await,
        1
    );
    gateway.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "system: waits through an outage"]
async fn an_erasure_waits_for_matching_requests_that_are_still_in_the_bucket() {
    let site = Site::with(Log::Bucket).await;
    let id = site.left_in_log().await;
    let operator = site
        .start_on(&site.database, "", &OPERATOR, Vec::new())
        .await;
    // This process does not know the bucket, so it must leave the last word to the other.
    let unaware = start(&site.database, "", Vec::new()).await;
    let filter = json!({"ordering_key": "in_1"});
    assert_eq!(
        post(
            &operator,
            "erasures",
            json!({"filter": filter, "plan": true})
        )
        .await
        .1["spooled"],
        1
    );
    let path = format!(
        "erasures/{}",
        post(&operator, "erasures", json!({"filter": filter}))
            .await
            .1["id"]
    );
    let waits_for = async |what: &str| {
        get(&operator, &path).await["waits_for"]
            .as_str()
            .is_some_and(|it| it.contains(what))
    };
    eventually("it waits for the request", true, async || {
        waits_for("reach the database").await
    })
    .await;
    site.s3().stop();
    eventually("it waits for the bucket", true, async || {
        waits_for("the bucket").await
    })
    .await;
    site.s3().resume();

    site.proxy.open();
    let gateway = site.start("", Vec::new()).await;
    eventually("it is done", json!("done"), async || {
        get(&operator, &path).await["state"].clone()
    })
    .await;
    let erased = count(
        &site.pool,
        &format!("deliveries where id = '{id}' and erased_at is not null"),
    )
    .await;
    assert_eq!((erased, site.waiting().len()), (1, 0));
    join_all([operator, unaware, gateway].map(Running::shutdown)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_erasure_deletes_matching_set_aside_objects_unless_they_are_under_legal_hold() {
    let site = Site::with(Log::Bucket).await;
    let (gateway, _) = with_refused(&site, &["in_erased", "in_held", "in_other"]).await;
    let names = aside(&site);
    let damaged = names[0].replace("/refused/", "/damaged/");
    site.s3().put(&damaged, "no longer what it was");
    execute(
        &site.pool,
        "update hookgate.sources set tenant = 'acme' where name = 'stripe'",
    )
    .await;
    post(
        &gateway,
        "legal-holds",
        json!({"filter": {"ordering_key": "in_held"}, "reason": "case 12"}),
    )
    .await;
    let counts = |said: Value| (said["set_aside"].clone(), said["left_set_aside"].clone());
    for (filter, deleted, left, rest) in [
        (
            json!({"tenant": "globex"}),
            0,
            1,
            vec![&damaged, &names[0], &names[1], &names[2]],
        ),
        (
            json!({"tenant": "acme", "ordering_key": "in_erased"}),
            1,
            1,
            vec![&damaged, &names[1], &names[2]],
        ),
        (
            json!({"before": "2999-01-01T00:00:00Z"}),
            2,
            1,
            vec![&names[1]],
        ),
    ] {
        let plan = post(
            &gateway,
            "erasures",
            json!({"filter": filter, "plan": true}),
        )
        .await
        .1;
        assert_eq!(counts(plan), (json!(deleted), json!(left)), "{filter}");
        assert_eq!(
            counts(erase(&gateway, json!({"filter": filter})).await),
            (json!(deleted), json!(left)),
            "{filter}"
        );
        assert_eq!(aside(&site).iter().collect::<Vec<_>>(), rest);
    }
    assert_eq!(
        count(&site.pool, "erased_events").await,
        2,
        "so that repair leaves them alone"
    );
    assert_eq!(
        count(&site.pool, "erased_times").await,
        count(&site.pool, "sources").await,
        "and the damaged one"
    );
    gateway.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn after_a_rewrap_the_new_key_alone_opens_the_log() {
    let site = Site::with(Log::Bucket).await;
    let id = site.left_in_log().await;
    write_configuration(&site, "");
    let new_key = format!("{}A=", "B".repeat(42));
    std::fs::write(site.folder.join("key"), &new_key).expect("written");
    let said = run(&site, "rewrap", &[]).await;
    assert!(
        said.0 == 1 && said.1.contains("waiting/") && said.1.contains("sealing_key_old"),
        "{said:?}"
    );
    let old = [
        ("OLD", SEALING_KEY),
        ("HOOKGATE__SECRETS__SEALING_KEY_OLD", r#"[{ env = "OLD" }]"#),
    ];
    let said = run(&site, "rewrap", &old).await;
    assert_eq!(said.0, 0, "{said:?}");

    let new = [("HOOKGATE__SECRETS__SEALING_KEY", &*new_key)];
    let gateway = site.start_on(&site.database, "", &new, Vec::new()).await;
    let here = format!("deliveries where id = '{id}'");
    eventually("it is recorded", 1, async || count(&site.pool, &here).await).await;
    gateway.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn with_the_intake_log_off_leftover_requests_are_recorded_or_reported_as_stranded() {
    let site = Site::new().await;
    let id = site.left_in_log().await;
    let off = site.settings("").replace("\"local\"", "\"off\"");
    let gateway = start(&site.database, &off, Vec::new()).await;
    let here = format!("deliveries where id = '{id}'");
    eventually("it is recorded", 1, async || count(&site.pool, &here).await).await;
    gateway.shutdown().await;

    let file = site.folder.join("intake.redb");
    std::fs::remove_file(&file)
        .and_then(|()| std::fs::write(&file, "no log at all"))
        .expect("replaced");
    let gateway = start(&site.database, &off, Vec::new()).await;
    assert!(finding(&gateway, "intake.stranded").await.is_some());
    gateway.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "system: waits through an outage"]
async fn a_gateway_with_the_bucket_log_takes_over_the_folder_of_one_that_stops_later() {
    let (site, bucket) = (Site::new().await, Site::with(Log::Bucket).await);
    let old = site.start("", Vec::new()).await;
    site.proxy.cut();
    let answer = event("in_1", 1)
        .send(old.ingest_addr().expect("an address"))
        .await;
    assert_spooled(&answer);
    let new = bucket
        .start_on(
            &site.database,
            &format!("folder = {:?}", site.folder),
            &[],
            Vec::new(),
        )
        .await;
    old.shutdown().await;
    let here = format!("deliveries where id = '{}'", answer.id());
    eventually("it is recorded", 1, async || count(&site.pool, &here).await).await;
    new.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn check_recommends_the_bucket_log_for_ordered_handlers_and_for_platforms() {
    let (local, bucket) = (Site::new().await, Site::with(Log::Bucket).await);
    let forward =
        "[[forward]]\nname = 'f'\nfrom = 'stripe'\nto = 'https://app.example/'\nsign = 'none'\n";
    for (site, order, platform, code, is_named) in [
        (&local, "lane", "0", 0, true),
        (&local, "none", "0", 0, false),
        (&local, "none", "1", 1, true),
        (&bucket, "lane", "1", 0, false),
    ] {
        write_configuration(site, &format!("{forward}order = '{order}'"));
        let said = run(site, "check", &[("HOOKGATE_PLATFORM", platform)]).await;
        assert_eq!(
            (said.0, said.1.contains("set `intake.log` to \"s3\"")),
            (code, is_named),
            "{order}: {said:?}"
        );
    }
}
