//! Which endpoint `hookgate init stripe --register` makes at Stripe.

use std::process::Command;

use tempfile::TempDir;

use crate::support::providers::stripe::Stripe;
use crate::support::providers::{Fake, FakeServer, PUBLIC_URL};

/// An account without endpoints, and an empty folder.
struct Account {
    stripe: FakeServer<Stripe>,
    folder: TempDir,
}

impl Account {
    async fn new() -> Self {
        let stripe = FakeServer::<Stripe>::start().await;
        stripe.with(|_, world| world.hook.exists = false);
        Self {
            stripe,
            folder: tempfile::tempdir().unwrap(),
        }
    }

    /// Returns all that the command printed.
    async fn register(&self, flags: &[&str]) -> String {
        let mut command = Command::new(crate::support::built::hookgate());
        command
            .current_dir(self.folder.path())
            .env_clear()
            .env("STRIPE_API_KEY", Stripe::TOKEN);
        command.args(["init", "stripe", "--register", "--public-url", PUBLIC_URL]);
        command
            .args(["--api-url", &self.stripe.api_url()])
            .args(flags);
        let output = tokio::task::spawn_blocking(move || command.output())
            .await
            .unwrap()
            .unwrap();
        let printed =
            String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
        assert!(output.status.success(), "{printed}");
        printed
    }

    /// The types of the only endpoint. Its secret must be the stored one.
    fn events(&self) -> Vec<String> {
        let stored = std::fs::read_to_string(self.folder.path().join(".env")).unwrap();
        self.stripe.with(|fake, world| {
            assert_eq!(fake.endpoints(world).len(), 1);
            assert!(stored.contains(&world.hook.secret));
            world.hook.events.clone()
        })
    }

    fn writes(&self) -> usize {
        self.stripe
            .requests()
            .iter()
            .filter(|asked| asked.method != "GET")
            .count()
    }
}

#[tokio::test]
async fn a_lost_response_creates_no_second_endpoint_and_patterns_expand_to_event_types() {
    let account = Account::new().await;
    account.stripe.with(|fake, _| fake.loses_answer = true);
    let flags = [
        "--events",
        "invoice.*paid,issuing_authorization.*,v2.core.account.updated",
    ];
    let printed = account.register(&flags).await;
    // Nobody becomes the one who must approve card payments through a wildcard.
    let names = [
        "invoice.overpaid",
        "invoice.paid",
        "issuing_authorization.created",
        "issuing_authorization.updated",
    ];
    assert_eq!(account.events(), names);
    assert!(
        printed.contains("\"v2.core.account.updated\" is left out"),
        "{printed}"
    );
    assert_eq!(account.writes(), 2);
    account.register(&flags).await;
    assert_eq!(account.writes(), 2);
}

#[tokio::test]
async fn thin_types_get_a_destination_that_is_later_extended_and_enabled() {
    let account = Account::new().await;
    account
        .register(&["--events", "v2.core.account.updated"])
        .await;
    account.stripe.disable_endpoint();
    account
        .register(&["--events", "v1.billing.meter.error_*"])
        .await;
    assert_eq!(
        account.events(),
        [
            "v2.core.account.updated",
            "v1.billing.meter.error_report_triggered"
        ]
    );
    assert!(
        account
            .stripe
            .with(|fake, world| fake.shape.is_thin && world.hook.enabled)
    );
}

#[tokio::test]
async fn replace_secret_keeps_the_endpoints_api_version_connect_setting_and_types() {
    let account = Account::new().await;
    account.register(&["--events", "invoice.paid"]).await;
    account.stripe.with(|fake, _| {
        (fake.shape.is_connect, fake.shape.pinned) = (true, Some(super::PINNED.into()))
    });
    account
        .register(&["--events", "charge.failed", "--replace-secret"])
        .await;
    assert_eq!(account.events(), ["invoice.paid", "charge.failed"]);
    let (shape, created) = account
        .stripe
        .with(|fake, _| (fake.shape.clone(), fake.created));
    assert_eq!(
        (shape.is_connect, shape.pinned.as_deref(), created),
        (true, Some(super::PINNED), 2)
    );
}
