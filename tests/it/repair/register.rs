//! `init --register`, as the real program against the fakes.

use std::fs::Permissions;
use std::os::unix::fs::PermissionsExt as _;
use std::path::PathBuf;
use std::process::Stdio;

use rustix::process::{Pid, Signal, kill_process};
use serde_json::{Value, json};
use tempfile::TempDir;
use tokio::process::Command;

use crate::support::built::example;
use crate::support::eventually::eventually;
use crate::support::providers::github::{APP_KEY, GitHub, Owner};
use crate::support::providers::stripe::{Stripe, VERSION};
use crate::support::providers::{Fake, FakeServer, Fault, PUBLIC_URL};

const KEY: &str = "0123456789abcdef-of-the-url";

/// A folder, and a provider that has no endpoint yet.
struct RegisterFixture<F> {
    folder: TempDir,
    served: FakeServer<F>,
    program: PathBuf,
}

impl<F: Fake> RegisterFixture<F> {
    async fn new(fake: F) -> Self {
        let served = FakeServer::start_with(fake).await;
        served.with(|_, world| world.hook.exists = false);
        Self {
            folder: tempfile::tempdir().expect("a folder"),
            served,
            program: crate::support::built::hookgate().into(),
        }
    }

    fn command(&self, line: &str) -> Command {
        let token = if F::PROVIDER == "stripe" {
            "STRIPE_API_KEY"
        } else {
            "GITHUB_TOKEN"
        };
        let mut command = Command::new(&self.program);
        command
            .args(line.split_whitespace())
            .current_dir(&self.folder)
            .env_clear()
            .env(token, F::TOKEN);
        command
            .env("API_TOKEN", F::TOKEN)
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .kill_on_drop(true);
        command
    }

    /// The exit code, and all output. That never holds a secret.
    async fn run(&self, line: &str) -> (i32, String) {
        let output = self.command(line).output().await.expect("the program runs");
        let said = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
        for secret in [F::TOKEN, &self.secret(), KEY] {
            assert!(!said.contains(secret), "{said}");
        }
        (output.status.code().expect("it ends by itself"), said)
    }

    fn line(&self, flags: &str) -> String {
        format!(
            "init {} --name shop --register --api-url {} {flags}",
            F::PROVIDER,
            self.served.api_url()
        )
    }

    async fn register(&self, flags: &str) -> Value {
        let (code, said) = self
            .run(&self.line(&format!("--public-url {PUBLIC_URL} --json {flags}")))
            .await;
        assert_eq!(code, 0, "{said}");
        serde_json::from_str(&said).expect("one JSON value")
    }

    /// Asserts that the command fails with these words, and changes neither the files nor the provider.
    async fn refuses(&self, flags: &str, words: &str) {
        let before = (self.files(), self.hook());
        let (code, said) = self.run(&self.line(flags)).await;
        assert!(code != 0 && said.contains(words), "{flags}: {said}");
        assert_eq!((self.files(), self.hook()), before, "{flags}");
    }

    async fn is_accepted(&self) {
        let (code, said) = self.run("check --env-file .env").await;
        assert_eq!(code, 0, "{said}");
    }

    fn write(&self, file: &str, content: impl AsRef<[u8]>) {
        std::fs::write(self.folder.path().join(file), content).expect("written");
    }

    fn read(&self, file: &str) -> String {
        std::fs::read_to_string(self.folder.path().join(file)).expect("there")
    }

    fn mode(&self, file: &str) -> u32 {
        self.folder
            .path()
            .join(file)
            .metadata()
            .expect("there")
            .permissions()
            .mode()
            & 0o777
    }

    fn add(&self, toml: &str) {
        self.write("hookgate.toml", self.read("hookgate.toml") + toml);
    }

    fn files(&self) -> [Option<Vec<u8>>; 2] {
        ["hookgate.toml", ".env"].map(|file| std::fs::read(self.folder.path().join(file)).ok())
    }

    fn hook(&self) -> String {
        self.served.with(|_, world| format!("{:?}", world.hook))
    }

    fn secret(&self) -> String {
        self.served.with(|_, world| world.hook.secret.clone())
    }

    fn events(&self) -> Vec<String> {
        self.served.with(|_, world| world.hook.events.clone())
    }

    fn writes(&self) -> usize {
        self.served
            .requests()
            .iter()
            .filter(|asked| asked.method != "GET")
            .count()
    }
}

impl RegisterFixture<Stripe> {
    fn pinned_version(&self) -> Option<String> {
        self.served.with(|fake, _| fake.shape.pinned.clone())
    }

    fn endpoints(&self) -> usize {
        self.served.with(|fake, world| fake.endpoints(world).len())
    }
}

fn pull(name: &str, from: &str, events: &str) -> String {
    format!("\n[[pull]]\nname = '{name}'\nfrom = '{from}'\nevents = {events}\n")
}

#[tokio::test]
async fn register_creates_an_endpoint_secret_and_repair_config_and_is_idempotent() {
    let desk = RegisterFixture::new(Stripe::default()).await;
    let first = desk.register("").await;
    assert_eq!(
        (&first["created"], &first["secret"]),
        (&json!(true), &json!("stored"))
    );
    assert_eq!(
        first["url"],
        desk.served.with(|_, world| world.hook.url.clone())
    );
    assert_eq!(desk.events(), ["*"]);
    assert_eq!(
        desk.read(".env"),
        format!("SHOP_SECRET={}\n", desk.secret())
    );
    assert_eq!(
        (desk.mode(".env"), desk.read(".gitignore")),
        (0o600, "/.env\n".to_owned())
    );
    assert!(
        desk.read("hookgate.toml")
            .contains("\nrepair = { token = { env = \"STRIPE_API_KEY\" }")
    );
    desk.is_accepted().await;

    let files = desk.files();
    assert_eq!(desk.register("").await["changed"], false);
    let (code, said) = desk.run("init stripe --register").await;
    assert!(code == 0 && said.contains("Nothing was changed"), "{said}");
    assert_eq!((desk.files(), desk.writes()), (files, 1));
}

#[tokio::test]
async fn after_init_sync_the_endpoint_gets_the_tables_events_and_the_accounts_api_version() {
    let fixture = RegisterFixture::new(Stripe::default()).await;
    fixture.write(".env", "APP_DATABASE_URL=postgres://app@localhost/app\n");
    assert_eq!(fixture.run("init stripe --name shop --sync").await.0, 0);
    fixture.register("").await;

    let events = fixture.events();
    for event in [
        "customer.deleted",
        "customer.subscription.updated",
        "invoice.paid",
    ] {
        assert!(events.iter().any(|name| name == event), "{events:?}");
    }
    assert_eq!(fixture.pinned_version().as_deref(), Some(VERSION));
    let saved =
        format!("api = {{ token = {{ env = \"STRIPE_API_KEY\" }}, version = \"{VERSION}\" }}");
    assert!(fixture.read("hookgate.toml").contains(&saved));
    fixture.is_accepted().await;
}

#[tokio::test]
async fn registering_uses_the_key_and_the_version_of_the_sources_api() {
    let fixture = RegisterFixture::new(Stripe::default()).await;
    fixture.write(
        "hookgate.toml",
        "[source.shop]\nprovider = 'stripe'\nsecrets = []\napi = { token = { env = 'API_TOKEN' }, version = '2024-06-20' }\n",
    );
    fixture.register("").await;

    assert_eq!(fixture.pinned_version().as_deref(), Some("2024-06-20"));
    assert!(
        fixture
            .read("hookgate.toml")
            .contains("repair = { token = { env = \"API_TOKEN\" }")
    );
}

#[tokio::test]
async fn init_sync_uses_the_existing_source_and_adds_its_forward_only_once() {
    let fixture = RegisterFixture::new(Stripe::default()).await;
    fixture.write(".env", "APP_DATABASE_URL=postgres://app@localhost/app\n");
    fixture.register("").await;
    let before = fixture.read("hookgate.toml");

    assert_eq!(fixture.run("init stripe --sync").await.0, 0);
    let expected = format!("{before}\n[[forward]]\nname = \"shop-sync\"\nfrom = \"shop\"\n");
    assert!(fixture.read("hookgate.toml").starts_with(&expected));
    fixture.is_accepted().await;

    let files = fixture.files();
    assert_eq!(fixture.run("init stripe --sync").await.0, 1);
    assert_eq!(fixture.run("init github --sync").await.0, 2);
    assert_eq!(fixture.files(), files);
}

#[tokio::test]
async fn register_fills_in_a_blank_secret_and_subscribes_to_the_handlers_events() {
    let desk = RegisterFixture::new(Stripe::default()).await;
    desk.write(".env", "\u{feff}OTHER=1\r\n");
    assert_eq!(desk.run("init stripe --name shop").await.0, 0);
    let blank = desk.read(".env");
    std::fs::set_permissions(
        desk.folder.path().join(".env"),
        Permissions::from_mode(0o644),
    )
    .expect("changed");
    desk.add(&pull("all", "*", "['invoice.paid', 'workflow_run']"));
    desk.add(&pull("other", "github", "['charge.failed']"));
    desk.add(&pull("slip", "shop", "['payout.payd']"));
    let notes = desk.register("--events charge.refunded").await["notes"].to_string();
    assert!(notes.contains("payout.paid"), "{notes}");
    assert_eq!(desk.events(), ["charge.refunded", "invoice.paid"]);
    assert_eq!(
        (desk.read(".env"), desk.mode(".env")),
        (blank.replace("''", &desk.secret()), 0o600)
    );

    // The forward's own secret is not on this machine.
    desk.add(
        "[[forward]]\nname = 'app'\nfrom = 'shop'\nevents = ['coupon.*']\nto = { env = 'UNSET' }\n",
    );
    desk.served.disable_endpoint();
    let files = desk.files();
    assert_eq!(desk.register("").await["changed"], true);
    assert_eq!(
        desk.events(),
        [
            "charge.refunded",
            "invoice.paid",
            "coupon.created",
            "coupon.deleted",
            "coupon.updated"
        ]
    );
    assert!(desk.served.with(|_, world| world.hook.enabled));
    assert_eq!((desk.files(), desk.endpoints()), (files, 1));
}

#[tokio::test]
#[ignore = "system: builds and runs an example"]
async fn register_subscribes_to_the_events_of_a_programs_rust_handlers() {
    let desk = RegisterFixture {
        program: example("quickstart"),
        ..RegisterFixture::new(Stripe::default()).await
    };
    let line = format!(
        "init stripe --register --public-url {PUBLIC_URL} --api-url {}",
        desk.served.api_url()
    );
    let (code, said) = desk.run(&line).await;
    assert_eq!(code, 0, "{said}");
    assert_eq!(desk.events(), ["invoice.paid"]);
}

#[tokio::test]
async fn register_keeps_an_existing_secret_beside_the_new_one() {
    let desk = RegisterFixture::new(Stripe::default()).await;
    desk.write(
        "hookgate.toml",
        "[source]\r\nshop = { provider = 'stripe', secrets = [{ env = 'SHOP_SECRET' }] }\r\n",
    );
    desk.write(".env", "SHOP_SECRET=whsec_older");
    assert_eq!(desk.register("").await["variable"], "SHOP_SECRET_2");
    assert_eq!(
        desk.read(".env"),
        format!("SHOP_SECRET=whsec_older\nSHOP_SECRET_2={}\n", desk.secret())
    );
    assert!(
        desk.read("hookgate.toml")
            .contains("[{ env = \"SHOP_SECRET_2\" }, { env = 'SHOP_SECRET' }]")
    );
    desk.is_accepted().await;
    assert_eq!(desk.register("").await["changed"], false);
}

#[tokio::test]
async fn register_uses_a_sources_repair_credentials_and_can_write_its_secret_file() {
    let desk = RegisterFixture::new(Stripe::default()).await;
    let toml = desk
        .served
        .source_toml()
        .replace("env = \"WEBHOOK_SECRET\"", "file = 'secret'");
    desk.write("hookgate.toml", &toml);
    desk.refuses(
        "--public-url https://other.example.test",
        "source.shop.public_url",
    )
    .await;
    desk.refuses("--token-env STRIPE_API_KEY", "source.shop.repair.token")
        .await;
    desk.register("").await;
    assert_eq!(desk.read("secret"), desk.secret() + "\n");
    assert_eq!(desk.files(), [Some(toml.into_bytes()), None]);
}

#[tokio::test]
async fn no_endpoint_is_created_unless_its_secret_can_be_stored() {
    let desk = RegisterFixture::new(Stripe::default()).await;
    let url = format!("--public-url {PUBLIC_URL}");
    desk.refuses(
        &format!("{url} --env-file missing/.env"),
        "cannot write missing/.env",
    )
    .await;
    desk.refuses(
        &format!("{url} --config missing/hookgate.toml"),
        "cannot write missing/hookgate.toml",
    )
    .await;
    desk.refuses(
        &format!("{url} --env-file /dev/null"),
        "not an ordinary file",
    )
    .await;
    desk.write(".env", b"\xff\xfeA\0=\x001\0");
    desk.refuses(&url, "UTF-16").await;
    assert_eq!(desk.writes(), 0);
}

#[tokio::test]
async fn a_failed_register_leaves_the_files_unchanged() {
    let desk = RegisterFixture::new(Stripe::default()).await;
    let url = format!("--public-url {PUBLIC_URL}");
    desk.refuses("", "--public-url").await;
    desk.refuses(
        "--public-url hooks.example.test",
        "not an http or https URL",
    )
    .await;
    desk.refuses(&format!("{url} --events invoice.payed"), "invoice.paid")
        .await;
    desk.refuses(
        &format!("{url} --token-env {}", Stripe::TOKEN),
        "not the token",
    )
    .await;
    desk.refuses(&format!("{url} --repository acme/shop"), "only for GitHub")
        .await;
    assert_eq!(desk.served.requests().len(), 0);

    desk.write(".env", "OTHER=1");
    desk.served
        .fail(Fault::status(403).on("/v1/webhook_endpoints").after(1));
    desk.refuses(&url, "can't be created").await;
    desk.served.expire_token();
    desk.refuses(&url, "the token was read from STRIPE_API_KEY")
        .await;
}

#[tokio::test]
async fn a_signal_concurrent_run_or_crash_never_silently_loses_an_endpoints_secret() {
    let desk = RegisterFixture::new(Stripe::default()).await;
    let flags = format!("--public-url {PUBLIC_URL} --events invoice.paid");
    // The destinations are listed last before the endpoint is created.
    desk.served.hold("/v2/");
    let child = desk
        .command(&desk.line(&flags))
        .spawn()
        .expect("the program runs");
    eventually("the lists", true, async || {
        desk.served
            .requests()
            .iter()
            .any(|it| it.path.contains("/v2/"))
    })
    .await;
    desk.served.hold("/v1/");
    eventually("the creation", 1, async || desk.writes()).await;
    let after_a_crash = desk.files();
    desk.refuses(&flags, "another `init --register`").await;
    let pid = child
        .id()
        .and_then(|id| Pid::from_raw(id.cast_signed()))
        .expect("it runs");
    kill_process(pid, Signal::INT).expect("signalled");
    desk.served.release();
    assert!(
        child
            .wait_with_output()
            .await
            .expect("it ends")
            .status
            .success()
    );
    let lost = desk.secret();
    assert!(desk.read(".env").contains(&lost));

    let [config, env] = after_a_crash.map(|file| file.expect("written before the request"));
    desk.write("hookgate.toml", config);
    desk.write(".env", env);
    desk.refuses(&flags, "its secret is not in SHOP_SECRET")
        .await;
    desk.register("--replace-secret").await;
    assert_ne!(desk.secret(), lost);
    assert_eq!(
        desk.read(".env"),
        format!("SHOP_SECRET={}\n", desk.secret())
    );
    assert_eq!(
        (desk.endpoints(), desk.events()),
        (1, vec!["invoice.paid".to_owned()])
    );
}

#[tokio::test]
async fn register_generates_a_github_secret_and_later_adds_events_and_a_url_key() {
    let desk = RegisterFixture::new(GitHub::default()).await;
    desk.refuses(&format!("--public-url {PUBLIC_URL}"), "--repository")
        .await;
    desk.write("hookgate.toml", pull("triage", "shop", "['issues.opened']"));
    assert_eq!(
        desk.register("--repository acme/shop").await["secret"],
        "generated"
    );
    let secret = desk.secret();
    assert_eq!(
        (desk.read(".env"), desk.events()),
        (format!("SHOP_SECRET={secret}\n"), vec!["issues".to_owned()])
    );
    desk.is_accepted().await;
    assert_eq!(
        (
            &desk.register("--repository acme/shop").await["changed"],
            desk.writes()
        ),
        (&json!(false), 1)
    );
    desk.refuses("--repository acme/other", "source.shop.repair.repository")
        .await;

    desk.write(".env", format!("SHOP_SECRET={secret}\nKEY={KEY}\n"));
    desk.add(&format!(
        "url_key = {{ env = 'KEY' }}{}",
        pull("deploy", "shop", "['push', 'installation']")
    ));
    let changed = desk.register("").await;
    assert_eq!(changed["url"], format!("{PUBLIC_URL}/in/shop/{{url_key}}"));
    assert_eq!(changed["created"], false);
    assert!(
        changed["notes"]
            .to_string()
            .contains("does not get installation"),
        "{changed}"
    );
    assert_eq!(
        desk.served.with(|_, world| world.hook.url.clone()),
        format!("{PUBLIC_URL}/in/shop/{KEY}")
    );
    assert_eq!(
        (desk.secret(), desk.events()),
        (secret, vec!["issues".to_owned(), "push".to_owned()])
    );
}

#[tokio::test]
async fn an_existing_hooks_unknown_secret_is_replaced_only_with_replace_secret() {
    let desk = RegisterFixture::new(GitHub {
        owner: Owner::Organization,
        ..GitHub::default()
    })
    .await;
    desk.served.with(|_, world| world.hook.exists = true);
    desk.refuses(
        &format!("--public-url {PUBLIC_URL} --organization acme"),
        "--replace-secret",
    )
    .await;
    desk.register("--organization acme --replace-secret").await;
    assert_ne!(desk.secret(), GitHub::SECRET);
    assert_eq!(
        desk.read(".env"),
        format!("SHOP_SECRET={}\n", desk.secret())
    );
}

#[tokio::test]
async fn a_github_apps_hook_is_moved_only_if_repair_endpoint_names_it() {
    let desk = RegisterFixture::new(GitHub {
        owner: Owner::App,
        ..GitHub::default()
    })
    .await;
    desk.served.with(|_, world| world.hook.exists = true);
    desk.served.move_endpoint();
    desk.write("hookgate.toml", desk.served.source_toml());
    desk.write(
        ".env",
        format!(
            "APP_KEY='{APP_KEY}'\nWEBHOOK_SECRET=\"{}\"\n",
            GitHub::SECRET
        ),
    );
    desk.refuses("", "repair.endpoint = 123456").await;
    desk.add("endpoint = 123456\n");
    desk.register("").await;
    assert_eq!(
        desk.served.with(|_, world| world.hook.url.clone()),
        format!("{PUBLIC_URL}/in/shop")
    );
}
