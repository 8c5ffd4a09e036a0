//! A request with a key is sent once.

use std::time::Duration;

use axum::response::Response;
use http::Method;
use tokio::io::AsyncWriteExt;
use tokio::net::{TcpSocket, TcpStream};

use super::fixture::{ProxyFixture, begin, soon};
use super::pass_through::trickle;
use crate::support::eventually::eventually;
use crate::support::postgres::database;
use crate::support::rows::count;

#[tokio::test]
async fn a_repeat_gets_the_stored_response_and_another_request_gets_422() {
    let fixture = ProxyFixture::start("").await;
    for (key, status) in [("paid", 201), ("declined", 402), ("invalid", 400)] {
        let first = fixture.sent(fixture.charge(key), status, key).await;
        let again = fixture
            .unsent(fixture.charge(key).body(r#"{"amount": 5, "order": "A/1"}"#))
            .await;
        assert_eq!([first.said(), again.said()], [(status, key); 2]);
        assert_eq!([first.is_replayed(), again.is_replayed()], [false, true]);
    }
    fixture
        .unsent(fixture.charge("paid").body("{}"))
        .await
        .assert_problem(422, "key-reused");
    for _ in 0..2 {
        fixture
            .sent(fixture.post("/charges", "{}"), 201, "no key")
            .await;
    }
}

#[tokio::test]
async fn concurrent_retries_get_the_first_response_even_if_its_caller_disconnects() {
    let fixture = ProxyFixture::start("").await;
    let first = begin(fixture.charge("k"));
    let call = fixture.calls.next().await;
    first.abort();
    let rivals: Vec<_> = (0..20).map(|_| begin(fixture.charge("k"))).collect();
    let impatient = fixture
        .unsent(fixture.charge("k").header("prefer", "wait=0"))
        .await;
    impatient.assert_problem(409, "running");
    call.answer(201, "one");
    for rival in rivals {
        assert_eq!(rival.await.unwrap().said(), (201, "one"));
    }
}

#[tokio::test]
async fn a_response_or_connection_error_that_proves_no_effect_leaves_the_key_reusable() {
    let fixture = ProxyFixture::start("").await;
    for status in [401, 403, 429, 307] {
        assert_eq!(
            fixture
                .sent(fixture.charge("k"), status, "not now")
                .await
                .said(),
            (status, "not now")
        );
    }
    // A socket that is bound and does not listen refuses connections.
    let closed = TcpSocket::new_v4().unwrap();
    closed.bind("127.0.0.1:0".parse().unwrap()).unwrap();
    let (api, nobody) = (
        format!("http://{}", fixture.api),
        format!("http://{}", closed.local_addr().unwrap()),
    );
    assert_eq!(
        fixture.change(&api, &nobody).await.unwrap(),
        ["~ proxy pay: to"]
    );
    let refused = fixture.unsent(fixture.charge("k")).await;
    refused.assert_problem(502, "unreachable");
    assert!(refused.advises_retry());
    fixture.change(&nobody, &api).await.unwrap();
    assert_eq!(
        fixture
            .sent(fixture.charge("k").body("{}"), 201, "paid")
            .await
            .said(),
        (201, "paid")
    );
}

#[tokio::test]
async fn a_response_of_unknown_length_is_stored_unless_it_is_too_large() {
    let fixture = ProxyFixture::start("max_response = '8B'").await;
    for (key, parts) in [("small", ["1234", "5678"]), ("large", ["123456789", "0"])] {
        let response = begin(fixture.charge(key));
        let (sender, body) = trickle();
        parts.iter().for_each(|part| sender.send(part).unwrap());
        drop(sender);
        fixture.calls.next().await.respond(
            Response::builder()
                .header("location", "/charges/1")
                .body(body)
                .unwrap(),
        );
        assert_eq!(response.await.unwrap().body, parts.concat());
    }
    assert_eq!(
        fixture.unsent(fixture.charge("small")).await.said(),
        (200, "12345678")
    );
    let gone = fixture.unsent(fixture.charge("large")).await;
    gone.assert_problem(410, "answer-gone");
    assert_eq!(gone.headers["location"], "/charges/1");
}

#[tokio::test]
async fn the_key_comes_from_key_header_or_from_fields_and_survives_a_route_rename() {
    let fixture = ProxyFixture::start(
        "key_header = 'PayPal-Request-Id'\nrequire_key = true\n[[proxy.pay.route]]\nname = 'refund'\n\
         path = '/orders/{id}/refunds'\nkey = ['path:id', 'form:item', 'query:round']\npass_key = 'x-request-id'",
    )
    .await;
    fixture
        .unsent(fixture.charge("k"))
        .await
        .assert_problem(400, "key-missing");
    fixture
        .sent(
            fixture.charge("one").header("paypal-request-id", "k"),
            201,
            "paid",
        )
        .await;
    assert!(
        fixture
            .unsent(fixture.charge("two").header("paypal-request-id", "k"))
            .await
            .is_replayed()
    );

    let refund = |target: &str, form: &'static str| {
        fixture
            .request(Method::POST, target)
            .header("content-type", "application/x-www-form-urlencoded")
            .body(form)
    };
    let response = begin(refund("/orders/7/refunds?round=1", "item=hat"));
    let call = fixture.calls.next().await;
    assert!(
        call.headers["x-request-id"]
            .to_str()
            .unwrap()
            .parse::<uuid::Uuid>()
            .is_ok()
    );
    call.answer(201, "refunded");
    response.await.unwrap();
    fixture.change("'refund'", "'repay'").await.unwrap();
    let with_own_key =
        refund("/orders/7/refunds?round=1", "item=hat").header("paypal-request-id", "new");
    assert_eq!(fixture.unsent(with_own_key).await.said(), (201, "refunded"));
    fixture
        .unsent(refund("/orders/7/refunds?round=1", "item=hat&amount=9"))
        .await
        .assert_problem(422, "key-reused");
    fixture
        .unsent(refund("/orders/7/refunds", "item=hat"))
        .await
        .assert_problem(400, "key-missing");
    fixture
        .sent(refund("/orders/8/refunds?round=1", "item=hat"), 201, "")
        .await;
    fixture
        .sent(refund("/orders/7/refunds?round=1", "item=cap"), 201, "")
        .await;
}

#[tokio::test]
async fn a_held_request_is_sent_once_after_approval_however_its_path_is_spelled() {
    let fixture = ProxyFixture::start(
        "[[proxy.pay.route]]\nname = 'refund'\nmethod = 'POST'\npath = '/refunds'\n\
         hold_when = { json = '/amount', above = 500 }",
    )
    .await;
    let large = || fixture.post("//Refunds/", r#"{"amount":501}"#);
    fixture
        .sent(
            fixture
                .post("/refunds", r#"{"amount":500}"#)
                .header("idempotency-key", "small"),
            201,
            "",
        )
        .await;
    fixture
        .unsent(large())
        .await
        .assert_problem(400, "key-missing");
    let disguised = fixture
        .request(Method::GET, "/refunds")
        .header("x-http-method-override", "post");
    fixture
        .unsent(disguised)
        .await
        .assert_problem(400, "key-missing");
    for _ in 0..2 {
        fixture
            .unsent(large().header("idempotency-key", "k"))
            .await
            .assert_problem(409, "held");
    }
    let waiting = begin(
        large()
            .header("idempotency-key", "k")
            .header("prefer", "wait=30"),
    );
    fixture.decide("approve").await;
    fixture.calls.next().await.answer(201, "refunded");
    assert_eq!(waiting.await.unwrap().said(), (201, "refunded"));
    assert!(
        fixture
            .unsent(large().header("idempotency-key", "k"))
            .await
            .is_replayed()
    );
}

#[tokio::test]
async fn a_stopping_gateway_stores_the_response_for_a_caller_that_has_left() {
    let database = database().await;
    let fixture = ProxyFixture::on(&database, "").await;
    let (address, body) = (fixture.address(), r#"{"order":"A/1","amount":5}"#);
    let mut stream = TcpStream::connect(address).await.unwrap();
    let head = format!(
        "POST /charges HTTP/1.1\r\nhost: a\r\nidempotency-key: k\r\ncontent-length: {}",
        body.len()
    );
    stream
        .write_all(format!("{head}\r\n\r\n{body}").as_bytes())
        .await
        .unwrap();
    let call = fixture.calls.next().await;
    socket2::SockRef::from(&stream)
        .set_linger(Some(Duration::ZERO))
        .unwrap();
    drop(stream);
    let answering = async {
        eventually("the port is closed", true, async || {
            TcpStream::connect(address).await.is_err()
        })
        .await;
        call.answer(201, "paid");
    };
    soon("the end", async {
        tokio::join!(fixture.gateway.shutdown(), answering)
    })
    .await;
    let next = ProxyFixture::on(&database, "").await;
    assert_eq!(next.unsent(next.charge("k")).await.said(), (201, "paid"));
}

#[tokio::test]
async fn a_corrected_request_can_reuse_a_derived_key_only_after_a_client_error() {
    let fixture = ProxyFixture::start(
        "[[proxy.pay.route]]\nname = 'charge'\npath = '/charges'\nkey = ['json:/order']",
    )
    .await;
    let pay = |order: u16, card: &str| {
        fixture.post(
            "/charges",
            &format!(r#"{{"order":{order},"card":"{card}"}}"#),
        )
    };
    for status in [400, 422] {
        fixture.sent(pay(status, "bad"), status, "refused").await;
        assert_eq!(
            fixture.unsent(pay(status, "bad")).await.said(),
            (status, "refused")
        );
        fixture
            .sent(pay(status, "bad").bearer_auth("renewed"), status, "refused")
            .await;
        assert_eq!(
            fixture
                .sent(pay(status, "good").bearer_auth("renewed"), 201, "paid")
                .await
                .said(),
            (201, "paid")
        );
        fixture
            .unsent(pay(status, "bad").bearer_auth("renewed"))
            .await
            .assert_problem(422, "key-reused");
    }
    for status in [201, 500] {
        fixture.sent(pay(status, "bad"), status, "").await;
        fixture
            .unsent(pay(status, "good"))
            .await
            .assert_problem(422, "key-reused");
    }
    let chosen = |body: &str| fixture.post("/other", body).header("idempotency-key", "k");
    fixture.sent(chosen("1"), 402, "").await;
    fixture
        .unsent(chosen("2"))
        .await
        .assert_problem(422, "key-reused");
}

#[tokio::test]
async fn a_stopping_gateway_does_not_wait_for_an_approval() {
    let database = database().await;
    let fixture = ProxyFixture::on(
        &database,
        "[[proxy.pay.route]]\nname = 'all'\npath = '/*'\nhold_when = 'always'\ntimeout = '1h'",
    )
    .await;
    let waiting = begin(fixture.charge("k").header("prefer", "wait=3600"));
    let pool = database.pool().await;
    eventually("it is held", 1, async || count(&pool, "proxy_holds").await).await;
    fixture.gateway.shutdown().await;
    waiting.await.unwrap().assert_problem(409, "held");
}

#[tokio::test]
async fn a_body_that_is_compressed_anew_is_the_same_request() {
    let fixture = ProxyFixture::start("").await;
    let charge = |second: u32, body: &str| {
        let mut packer = flate2::GzBuilder::new()
            .mtime(second)
            .write(Vec::new(), flate2::Compression::fast());
        std::io::Write::write_all(&mut packer, body.as_bytes()).unwrap();
        fixture
            .charge("k")
            .header("content-encoding", "gzip")
            .body(packer.finish().unwrap())
    };
    fixture.sent(charge(1, "[1]"), 201, "paid").await;
    assert_eq!(fixture.unsent(charge(2, "[1]")).await.said(), (201, "paid"));
    fixture
        .unsent(charge(1, "[2]"))
        .await
        .assert_problem(422, "key-reused");
}

#[tokio::test]
async fn a_held_request_shows_amounts_and_a_smaller_amount_does_not_bypass_a_rejection() {
    let fixture = ProxyFixture::start(
        "[[proxy.pay.route]]\nname = 'pay'\npath = '/pay'\nkey = ['json:/to']\nhold_when = { json = '/amount', above = 500 }",
    )
    .await;
    let pay = |amount: u32| {
        let request = fixture.post(
            "/pay",
            &format!(r#"{{"amount":{amount},"to":"acct_12345","csrf":"a-secret-value"}}"#),
        );
        request
            .header("cookie", "cart=90000000; csrf=a-secret-value")
            .header("stripe-account", "acct_12345")
    };
    fixture
        .unsent(pay(90_000_000))
        .await
        .assert_problem(409, "held");
    let shown = fixture.decide("reject").await;
    let body = shown["body"].as_str().unwrap();
    assert!(
        body.starts_with(r#"{"amount":90000000,"to":"acct_12345","csrf":"[14 bytes hidden"#),
        "{body}"
    );
    fixture
        .unsent(pay(500))
        .await
        .assert_problem(422, "key-reused");
    fixture.unsent(pay(900)).await.assert_problem(409, "held");
}

#[tokio::test]
async fn a_request_that_was_redirected_for_a_slash_can_be_approved_and_repeated() {
    let fixture = ProxyFixture::start(
        "[[proxy.pay.route]]\nname = 'order'\npath = '/orders'\nhold_when = 'always'",
    )
    .await;
    let order = |path: &str| fixture.post(path, "{}").header("idempotency-key", "k");
    fixture
        .unsent(order("/orders"))
        .await
        .assert_problem(409, "held");
    fixture.decide("approve").await;
    fixture.sent(order("/orders"), 308, "").await;
    fixture.sent(order("/orders/"), 201, "made").await;
    assert_eq!(fixture.unsent(order("/orders")).await.said(), (201, "made"));
}

#[tokio::test]
async fn an_error_that_may_come_from_an_egress_proxy_is_not_stored() {
    let fixture = ProxyFixture::start("").await;
    fixture
        .change("to = ", &format!("proxy = 'http://{}'\nto = ", fixture.api))
        .await
        .unwrap();
    fixture.sent(fixture.charge("blocked"), 302, "").await;
    fixture
        .unsent(fixture.charge("blocked"))
        .await
        .assert_problem(409, "uncertain");
    for status in [400, 413] {
        assert_eq!(
            fixture
                .sent(fixture.charge("k"), status, "not passed on")
                .await
                .status,
            status
        );
    }
    assert_eq!(
        fixture
            .sent(fixture.charge("k"), 422, "no such order")
            .await
            .status,
        422
    );
    assert_eq!(
        fixture.unsent(fixture.charge("k")).await.said(),
        (422, "no such order")
    );
}
