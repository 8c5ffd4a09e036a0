//! Tests the mistakes that `explain` must diagnose for every provider.

use hookgate_providers::{
    ALL, BodyChange, Finding, Headers, Keys, Refused, Request, Secret, SecretReading, explain,
};

use crate::signed::{NOW, Signed, secret};
use crate::sweep;

impl Signed {
    fn first(
        &self,
        headers: &Headers,
        body: &[u8],
        secrets: &[Secret],
        retired: &[Secret],
        now: i64,
    ) -> Finding {
        let request = Request {
            method: "POST",
            url: &self.url,
            headers,
            body,
        };
        // Trying every other provider takes most of the time of an explanation.
        let others = if sweep::is_exhaustive() { ALL } else { &[] };
        explain(&Refused {
            provider: self.provider,
            request,
            secrets,
            retired,
            keys: &Keys::new(),
            others,
            now,
        })
        .remove(0)
    }

    fn own(&self) -> &[Secret] {
        std::slice::from_ref(&self.secret)
    }

    /// Whether to verify this sample many times. This excludes public-key signatures, which are slow in unoptimised
    /// builds. It also excludes JWTs, and every sample after a provider's first.
    fn is_cheap(&self) -> bool {
        self.stride() == 1
    }
}

#[test]
fn for_every_provider_an_old_secret_is_recognised() {
    for signed in Signed::swept().filter(|signed| signed.is_cheap() || sweep::is_exhaustive()) {
        let live = [secret(signed.provider, "other")];
        let found = signed.first(&signed.headers, &signed.body, &live, signed.own(), NOW);
        assert_eq!(
            found,
            Finding::RetiredSecret { index: 0 },
            "{}",
            signed.name()
        );
    }
}

#[test]
fn for_every_provider_a_wrong_secret_is_reported() {
    for signed in Signed::swept().filter(|signed| signed.is_cheap()) {
        let live = [
            secret(signed.provider, "other"),
            secret(signed.provider, "another"),
        ];
        let found = signed.first(&signed.headers, &signed.body, &live, &[], NOW);
        assert!(
            matches!(found, Finding::WrongSecret { tried: 2, .. }),
            "{}: {found:?}",
            signed.name()
        );
    }
}

#[test]
fn for_every_provider_that_signs_a_time_a_wrong_clock_is_measured() {
    for signed in Signed::swept().filter(|signed| signed.tolerance().is_some() && signed.is_cheap())
    {
        let (old, ahead) = signed.tolerance().unwrap();
        for age in [old + 1, old + 100_000, -ahead - 1, -90_000_000] {
            let found = signed.first(&signed.headers, &signed.body, signed.own(), &[], NOW + age);
            assert_eq!(found, Finding::Clock { age_s: age }, "{}", signed.name());
        }
    }
}

#[test]
fn for_every_provider_a_missing_header_is_named() {
    for signed in Signed::swept() {
        for (name, _) in signed.authenticating() {
            let found = signed.first(
                &signed.with(name, None),
                &signed.body,
                signed.own(),
                &[],
                NOW,
            );
            match &found {
                Finding::Missing { wanted, .. } => {
                    assert!(
                        wanted.iter().flatten().any(|header| header == name),
                        "{}: {name} {found:?}",
                        signed.name()
                    );
                }
                // Without this header, the request may look like one of the provider's other signature schemes. The
                // finding is then not `Missing`, but the request must still be refused.
                found => assert!(
                    !matches!(found, Finding::Accepted),
                    "{}: {name} {found:?}",
                    signed.name()
                ),
            }
        }
    }
}

#[test]
fn for_every_provider_a_repeated_header_is_named() {
    for signed in Signed::swept().filter(|signed| !signed.is_one_of_many_lines()) {
        for (name, value) in signed.authenticating() {
            let mut headers = signed.headers.clone();
            headers.push(name, value);
            let found = signed.first(&headers, &signed.body, signed.own(), &[], NOW);
            let expected = Finding::Repeated {
                name: Some(name.to_owned()),
                one_is_right: true,
            };
            assert_eq!(found, expected, "{}", signed.name());
        }
    }
}

#[test]
fn for_every_provider_with_shared_keys_a_shortened_signature_is_recognised() {
    for signed in Signed::swept().filter(|signed| signed.is_cheap()) {
        let Some((name, value)) = signed
            .authenticating()
            .into_iter()
            .max_by_key(|(_, value)| value.len())
        else {
            continue;
        };
        let found = signed.first(
            &signed.with(name, Some(&value[..value.len() - 3])),
            &signed.body,
            signed.own(),
            &[],
            NOW,
        );
        assert_eq!(
            found,
            Finding::Truncated {
                header: name.to_owned()
            },
            "{}",
            signed.name()
        );
    }
}

#[test]
fn for_every_provider_that_signs_the_body_a_line_break_more_or_less_is_recognised() {
    for signed in Signed::swept().filter(|signed| signed.provider.covers.body && signed.is_cheap())
    {
        let longer = [&signed.body, &b"\n"[..]].concat();
        let found = signed.first(&signed.headers, &longer, signed.own(), &[], NOW);
        assert_eq!(
            found,
            Finding::Body(BodyChange::NewlineAdded),
            "{}",
            signed.name()
        );
    }
}

#[test]
fn for_every_provider_with_shared_keys_a_line_break_behind_the_secret_is_recognised() {
    for signed in Signed::swept().filter(|signed| signed.is_cheap()) {
        let secret = crate::signed::secret_for(signed.provider, "right").unwrap();
        let live = [Secret::new(format!("{secret}\n")).unwrap()];
        let found = signed.first(&signed.headers, &signed.body, &live, &[], NOW);
        let expected = Finding::Secret {
            index: 0,
            reading: SecretReading::WithoutNewline,
        };
        assert_eq!(found, expected, "{}", signed.name());
    }
}

#[test]
fn for_every_provider_that_signs_the_url_a_changed_url_is_reported() {
    let mut names = Vec::new();
    // Skip google-pubsub. Its token's audience is normally compared with the URL, but the test secret sets a fixed
    // audience, so the URL does not matter. `provider_keys.rs` tests a changed URL for this provider.
    let signs_url = |signed: &&Signed| {
        signed.provider.scheme.signs_url() && signed.provider.name != "google-pubsub"
    };
    for signed in Signed::swept().filter(signs_url) {
        let url = "https://hooks.example.com/api/elsewhere";
        let request = Request {
            method: "POST",
            url,
            headers: &signed.headers,
            body: &signed.body,
        };
        let refused = Refused {
            provider: signed.provider,
            request,
            secrets: signed.own(),
            retired: &[],
            keys: &Keys::new(),
            others: &[],
            now: NOW,
        };
        let found = explain(&refused);
        let tells = |finding: &Finding| {
            matches!(
                finding,
                Finding::Url(_) | Finding::UrlMayDiffer | Finding::Claims
            )
        };
        assert!(found.iter().any(tells), "{}: {found:?}", signed.name());
        names.push(signed.provider.name);
    }
    assert!(names.contains(&"plivo-v3"), "{names:?}");
}
