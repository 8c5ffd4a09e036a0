//! Tests that an event that a forward sends back to the gateway does not loop forever (G07 in docs/CASES.md).

use hookgate::Running;
use tokio::io::copy_bidirectional;
use tokio::net::{TcpListener, TcpStream};

use super::refusal;
use crate::support::eventually::eventually;
use crate::support::gateway::{STANDARD_SECRET, Signed, start};
use crate::support::metric::{counter, counting};
use crate::support::rows::count;
use crate::support::work::{database_with_effects, dead_reasons, last_error, unfinished};

#[test]
fn g07_a_forward_to_the_gateways_own_address_is_rejected_in_every_spelling() {
    let host = rustix::system::uname()
        .nodename()
        .to_string_lossy()
        .to_ascii_lowercase();
    let listening = |ingest: &str, to: &str| {
        let servers = format!(
            "[server]\ningest = '{ingest}'\npublic_url = 'https://hooks.example.com/gate'\n"
        );
        refusal(&format!("{servers}{}", super::forward("app", to, "")))
    };
    for to in [
        "http://localhost:8080",
        "http://127.0.0.1:8080",
        "http://[::1]:8080",
        "http://x.localhost:8080",
    ] {
        for ingest in ["127.0.0.1:8080", "0.0.0.0:8080", "[::]:8080"] {
            let why = listening(ingest, &format!("{to}/in/stripe"));
            assert!(
                why.contains("is hookgate's own `server.ingest`"),
                "{to} {ingest}: {why}"
            );
        }
    }
    let own = [
        (format!("http://{host}:8080/"), "`server.ingest`"),
        ("http://127.0.0.3:8080/".to_owned(), "`server.ingest`"),
        (
            "http://127.0.0.1:8081/api/v1/replays".to_owned(),
            "`server.operator`",
        ),
        (
            "https://HOOKS.example.com:443/gate/in/stripe".to_owned(),
            "`server.public_url`",
        ),
    ];
    for (to, setting) in own {
        let why = listening("0.0.0.0:8080", &to);
        assert!(
            why.contains(&format!("is hookgate's own {setting}")),
            "{to}: {why}"
        );
    }
    for other in [
        "http://127.0.0.1:3000/",
        "http://192.0.3.1:8080/",
        "https://hooks.example.com/app",
    ] {
        assert_eq!(listening("0.0.0.0:8080", other), "", "{other}");
    }
}

/// Reserves a URL for a gateway that has not started yet. Call the returned closure to start proxying from that URL to
/// the gateway.
async fn bridge() -> (String, impl FnOnce(&Running)) {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let url = format!(
        "http://{}/in/standard",
        listener.local_addr().expect("an address")
    );
    let open = move |gateway: &Running| {
        let to = gateway.ingest_addr().unwrap();
        tokio::spawn(async move {
            while let Ok((mut from, _)) = listener.accept().await {
                tokio::spawn(async move {
                    copy_bidirectional(&mut from, &mut TcpStream::connect(to).await?).await
                });
            }
        });
    };
    (url, open)
}

fn onwards(to: &str) -> String {
    format!(
        "[[forward]]\nname = 'onwards'\nfrom = 'standard'\nto = '{to}'\nsecret = {{ literal = '{STANDARD_SECRET}' }}\n"
    )
}

#[tokio::test]
async fn g07_a_forwarding_loop_between_two_gateways_ends_after_five_hops() {
    counting();
    let (database, pool) = database_with_effects().await;
    let (other_database, other_pool) = database_with_effects().await;
    let (to_other, open) = bridge().await;
    let gateway = start(&database, &onwards(&to_other), vec![]).await;
    let back = format!("http://{}/in/standard", gateway.ingest_addr().unwrap());
    let other = start(&other_database, &onwards(&back), vec![]).await;
    open(&other);

    let answer = Signed::standard("msg_1", "{}")
        .send(gateway.ingest_addr().unwrap())
        .await;
    assert_eq!(answer.status, 202, "{}", answer.text);

    eventually("its end", vec!["permanent".to_owned()], async || {
        dead_reasons(&pool).await
    })
    .await;
    assert_eq!(
        (
            count(&pool, "deliveries").await,
            count(&other_pool, "deliveries").await
        ),
        (3, 2)
    );
    eventually("no job is left", (0, 0), async || {
        (unfinished(&pool).await, unfinished(&other_pool).await)
    })
    .await;
    assert!(
        last_error(&pool).await.contains("already had this event"),
        "{}",
        last_error(&pool).await
    );
    assert_eq!(
        counter("hookgate_refusals_total{source=\"standard\",reason=\"circle\"}"),
        1
    );
    other.shutdown().await;
    gateway.shutdown().await;
}

#[tokio::test]
async fn too_many_hops_get_508_only_if_the_signature_is_valid() {
    let (database, pool) = database_with_effects().await;
    let gateway = start(&database, "", vec![]).await;
    // Use the `stripe` source instead of `standard`. All tests share the same metrics, so a refusal for `standard`
    // would change a counter that another test checks.
    let signed = || Signed::stripe_event("evt_1", "a.b", "in_1").with("hookgate-hops", "99");
    let mut forged = signed();
    forged.body = b"[]".to_vec();
    assert_eq!(
        forged.send(gateway.ingest_addr().unwrap()).await.status,
        401
    );
    let answer = signed().send(gateway.ingest_addr().unwrap()).await;
    assert_eq!(answer.status, 508, "{}", answer.text);
    assert_eq!(count(&pool, "deliveries").await, 0);
    gateway.shutdown().await;
}
