//! Tests `hookgate explain`, which checks a captured request against the current configuration.

use std::io::Write;
use std::process::{Output, Stdio};

use hookgate_providers::{Headers, Secret, Unsigned, custom, find, sign};
use serde_json::Value;
use tempfile::TempDir;

use super::{code, err, folder, hookgate, json, out};

const LIVE: &str = "whsec_live_9fK2";
const OLD: &str = "whsec_old_7Qp1";
const NOW: i64 = 1_764_540_800;
const PUBLIC_URL: &str = "https://hooks.example.com";

/// Creates a folder whose configuration has a source for each tested provider. All sources use the secret [`LIVE`].
fn configured() -> TempDir {
    let folder = folder();
    let source = |name: &str| {
        format!("[source.{name}]\nprovider = \"{name}\"\nsecrets = [{{ env = \"LIVE\" }}]\n")
    };
    let toml = ["stripe", "github", "twilio", "dropbox"]
        .map(source)
        .concat();
    let toml = format!("[server]\npublic_url = \"{PUBLIC_URL}\"\n{toml}");
    std::fs::write(folder.path().join("hookgate.toml"), toml).expect("written");
    folder
}

/// The headers that a provider sends with this body.
fn signed(provider: &str, secret: &str, url: &str, body: &str) -> Headers {
    let content_type = if provider == "twilio" {
        "application/x-www-form-urlencoded"
    } else {
        "application/json"
    };
    let mut headers: Headers = [("content-type", content_type)].into_iter().collect();
    if provider == "github" {
        headers.push("x-github-event", "push");
    }
    let unsigned = Unsigned {
        method: "POST",
        url,
        headers: &headers,
        body: body.as_bytes(),
        id: "0198-1",
        now: NOW,
    };
    let added = sign(
        find(provider).unwrap(),
        &unsigned,
        &Secret::new(secret).unwrap(),
    )
    .unwrap();
    headers.extend(added.iter());
    headers
}

fn http(target: &str, headers: &Headers, body: &str) -> Vec<u8> {
    let mut text = format!("POST {target} HTTP/1.1\r\nHost: hooks.example.com\r\n").into_bytes();
    for (name, value) in headers.iter() {
        text.extend([name.as_bytes(), b": ", value, b"\r\n"].concat());
    }
    text.extend(format!("Content-Length: {}\r\n\r\n{body}", body.len()).bytes());
    text
}

fn explained(folder: &TempDir, line: &str, request: &[u8]) -> Output {
    std::fs::write(folder.path().join("captured.http"), request).expect("written");
    let line = format!("explain --request captured.http {line}");
    let mut command = hookgate(folder.path());
    command
        .args(line.split_whitespace())
        .env("LIVE", LIVE)
        .env("OLD", OLD);
    command.output().expect("the binary runs")
}

fn codes(answer: &Value) -> Vec<&str> {
    answer["reasons"]
        .as_array()
        .expect("a list")
        .iter()
        .map(|reason| reason["code"].as_str().expect("text"))
        .collect()
}

const BODY: &str = r#"{"id": "evt_1", "type": "invoice.paid", "data": {"object": {"id": "in_1"}}}"#;

#[test]
fn explain_names_each_kind_of_mistake_and_prints_no_secret() {
    let folder = configured();
    let stripe = |secret| signed("stripe", secret, "", BODY);
    let without = |headers: Headers, name: &str| -> Headers {
        headers.iter().filter(|(known, _)| *known != name).collect()
    };
    let reserialised = BODY.replace(": ", ":").replace(", ", ",");
    let form = "MessageSid=SM1&MessageStatus=delivered";
    let table: Vec<(&str, &str, Headers, &str, &str)> = vec![
        ("as sent", "--source stripe", stripe(LIVE), BODY, ""),
        (
            "an older secret",
            "--source stripe --old-secret-env OLD",
            stripe(OLD),
            BODY,
            "retired_secret",
        ),
        (
            "another secret",
            "--source stripe",
            stripe("whsec_of_another_endpoint"),
            BODY,
            "wrong_secret",
        ),
        (
            "printed again",
            "--source stripe",
            stripe(LIVE),
            &reserialised,
            "body_changed",
        ),
        (
            "another provider",
            "--source stripe",
            signed("github", LIVE, "", BODY),
            BODY,
            "another_provider",
        ),
        (
            "unsigned",
            "--source stripe",
            without(stripe(LIVE), "stripe-signature"),
            BODY,
            "missing",
        ),
        (
            "behind a proxy",
            "--source twilio",
            signed("twilio", LIVE, "http://hooks.example.com/in/twilio", form),
            form,
            "url_changed",
        ),
    ];
    for (what, line, headers, body, reason) in table {
        let source = line.split_whitespace().nth(1).unwrap();
        let request = http(&format!("/in/{source}"), &headers, body);
        let at = format!("{line} --at {NOW}");
        let answer = explained(&folder, &format!("{at} --json"), &request);
        let told = json(&answer);
        if what == "as sent" {
            assert_eq!(
                (code(&answer), &told["accepted"]),
                (0, &true.into()),
                "{told}"
            );
        } else {
            assert_eq!(
                (code(&answer), &told["accepted"]),
                (1, &false.into()),
                "{what}: {told}"
            );
            assert!(
                codes(&told).first().is_some_and(|first| *first == reason),
                "{what}: {told}"
            );
        }
        let text = explained(&folder, &at, &request);
        assert_eq!(code(&text), code(&answer), "{what}");
        for shown in [out(&answer), out(&text), err(&answer), err(&text)] {
            let signature = headers
                .iter()
                .filter(|(name, _)| name.contains("signature"));
            for secret in signature
                .map(|(_, value)| String::from_utf8_lossy(value))
                .chain([LIVE.into(), OLD.into()])
            {
                let mac = secret.rsplit(['=', ',']).next().unwrap_or_default();
                assert!(mac.len() < 8 || !shown.contains(mac), "{what}: {shown}");
            }
            assert!(
                !shown.contains("in_1"),
                "{what}: a part of the body: {shown}"
            );
        }
    }
}

#[test]
fn explain_takes_the_time_of_receipt_from_at_the_date_header_or_the_clock() {
    let folder = configured();
    let headers = signed("stripe", LIVE, "", BODY);
    let request = http("/in/stripe", &headers, BODY);
    let late = json(&explained(&folder, "--source stripe --json", &request));
    assert_eq!(
        (codes(&late), &late["received_at_from"]),
        (vec!["clock"], &"now".into()),
        "{late}"
    );
    let three_days = NOW + 3 * 86_400;
    let late = json(&explained(
        &folder,
        &format!("--source stripe --json --at {three_days}"),
        &request,
    ));
    assert!(
        late["reasons"][0]["sentence"]
            .as_str()
            .is_some_and(|text| text.contains("3 days")),
        "{late}"
    );
    let mut dated = headers;
    dated.push("date", "Sun, 30 Nov 2025 22:13:25 GMT");
    let fresh = json(&explained(
        &folder,
        "--source stripe --json",
        &http("/in/stripe", &dated, BODY),
    ));
    assert_eq!(
        (&fresh["accepted"], &fresh["received_at"]),
        (&true.into(), &"2025-11-30T22:13:25Z".into()),
        "{fresh}"
    );
}

#[test]
fn explain_accepts_lf_line_endings_chunked_bodies_and_stdin() {
    let folder = configured();
    let headers = signed("github", LIVE, "", BODY);
    let line_feeds = String::from_utf8(http("/in/github", &headers, BODY))
        .unwrap()
        .replace("\r\n", "\n");
    let answer = explained(&folder, "--source github --json", line_feeds.as_bytes());
    assert_eq!(code(&answer), 0, "{}{}", out(&answer), err(&answer));

    let head = String::from_utf8(http("/in/github", &headers, "")).unwrap();
    let head = head.replace("Content-Length: 0", "Transfer-Encoding: chunked");
    let chunked = format!(
        "{head}{:x}\r\n{}\r\n{:x}\r\n{}\r\n0\r\n\r\n",
        10,
        &BODY[..10],
        BODY.len() - 10,
        &BODY[10..]
    );
    let mut command = hookgate(folder.path());
    command
        .args(["explain", "--source", "github", "--request", "-"])
        .env("LIVE", LIVE);
    let mut running = command
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .spawn()
        .expect("runs");
    running
        .stdin
        .take()
        .expect("piped")
        .write_all(chunked.as_bytes())
        .expect("written");
    let answer = running.wait_with_output().expect("ended");
    assert_eq!(code(&answer), 0, "{}", out(&answer));
    assert!(out(&answer).contains("it would be accepted"));
}

#[test]
fn explain_recognises_a_handshake() {
    let folder = configured();
    let answer = explained(
        &folder,
        "--source dropbox --json",
        b"GET /in/dropbox?challenge=abc HTTP/1.1\r\nhost: a\r\n\r\n",
    );
    assert_eq!(
        (code(&answer), &json(&answer)["verdict"]),
        (0, &"handshake".into())
    );
}

#[test]
fn explain_exits_with_2_for_invalid_input_and_5_for_an_unknown_source() {
    let folder = configured();
    let curl = explained(
        &folder,
        "--source stripe",
        b"curl -X POST https://example.com\n",
    );
    assert_eq!(code(&curl), 2);
    assert!(
        err(&curl).contains("curl command") && err(&curl).contains("explain --help"),
        "{}",
        err(&curl)
    );
    let unknown = explained(&folder, "--source strpie", b"POST / HTTP/1.1\n\n");
    assert_eq!(code(&unknown), 5);
    assert!(err(&unknown).contains("stripe"), "{}", err(&unknown));
    let unset = explained(
        &folder,
        "--source stripe --old-secret-env NOT_SET",
        b"POST / HTTP/1.1\n\n",
    );
    assert_eq!((code(&unset), err(&unset).contains("NOT_SET")), (2, true));
}

#[test]
fn explain_distinguishes_wrong_hmac_settings_from_a_wrong_secret() {
    let folder = folder();
    let toml = "[source.shop]\nprovider = \"hmac\"\nsecrets = [{ env = \"LIVE\" }]\nhmac = { header = \"x-sig\" }\n";
    std::fs::write(folder.path().join("hookgate.toml"), toml).expect("written");
    let truth = "header = 'x-shop-mac'\nprefix = 'v1='\nsigns = ['timestamp', '.', 'body']\ntimestamp = 'header:x-shop-time'";
    let truth = custom(&toml::from_str(truth).unwrap()).unwrap();
    let request = |secret: &str| {
        let headers = &Headers::new();
        let unsigned = Unsigned {
            method: "POST",
            url: "",
            headers,
            body: BODY.as_bytes(),
            id: "",
            now: NOW,
        };
        http(
            "/in/shop",
            &sign(&truth, &unsigned, &Secret::new(secret).unwrap()).unwrap(),
            BODY,
        )
    };
    let told = explained(&folder, "--source shop", &request(LIVE));
    let said = out(&told);
    assert!(
        said.contains("(certain) the secret is right") && said.contains("header = \"x-shop-mac\""),
        "{said}"
    );
    assert!(
        said.contains("prefix = \"v1=\"") && !said.contains(LIVE),
        "{said}"
    );
    let told = explained(&folder, "--source shop --json", &request("another secret"));
    assert_eq!(
        codes(&json(&told)).first(),
        Some(&"description"),
        "{}",
        out(&told)
    );
}

#[test]
fn explain_suggests_a_missing_hmac_prefix_or_encoding_setting() {
    let folder = folder();
    let toml = "[source.shop]\nprovider = \"hmac\"\nsecrets = [{ env = \"LIVE\" }]\nhmac = { header = \"x-sig\" }\n";
    std::fs::write(folder.path().join("hookgate.toml"), toml).expect("written");
    for setting in ["prefix = \"sha256=\"", "encoding = \"base64\""] {
        let truth =
            custom(&toml::from_str(&format!("header = 'x-sig'\n{setting}")).unwrap()).unwrap();
        let headers = &Headers::new();
        let unsigned = Unsigned {
            method: "POST",
            url: "",
            headers,
            body: BODY.as_bytes(),
            id: "",
            now: NOW,
        };
        let request = http(
            "/in/shop",
            &sign(&truth, &unsigned, &Secret::new(LIVE).unwrap()).unwrap(),
            BODY,
        );
        let told = explained(&folder, "--source shop", &request);
        let said = out(&told);
        assert!(
            said.contains(setting) && !said.contains("configure proxies to forward"),
            "{said}"
        );
    }
}
