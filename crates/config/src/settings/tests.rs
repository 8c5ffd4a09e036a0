//! Follows options that `Config` lacks through loading, printing, checking, reloading and the reference. They exist only
//! in this build: the section `[trial]`, `breaker.trial_count`, and a forward's `trial_wait` and `trial_tag`.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::declare::settings;
use crate::value::Size;
use crate::{Config, DEFAULT_TOML, Mode, Secret, Settings, reference};

settings! {
    /// A section on trial.
    struct Trial {
        /// A size on trial.
        #[option(default = "1kB")]
        size: Size,
        /// A secret on trial.
        #[option(example = { env = "TOKEN" })]
        token: Option<Secret>,
    }
}

const FORWARD: &str = "[[forward]]\nname = 'app'\nfrom = '@outbox'\nto = 'http://127.0.0.1:3000/'\nsign = 'none'\n";

fn load(more: &str, env: &[(&str, &str)]) -> Settings {
    let env = env.iter().map(|(name, value)| (name.to_string(), value.to_string())).collect();
    Settings::from_toml(&format!("{FORWARD}{more}"), &env, Mode::Serve).unwrap_or_else(|error| panic!("{error}"))
}

fn view(more: &str) -> Result<Config, String> {
    Config::from_toml(&format!("{FORWARD}{more}"), &BTreeMap::new(), Mode::Serve).map_err(|error| error.to_string())
}

#[test]
fn a_newer_option_comes_from_its_default_the_file_or_the_environment() {
    let wait = |more, env| load(more, env).forwards[0].trial_wait;
    assert_eq!(wait("", &[]), Duration::from_secs(5));
    assert_eq!(wait("[forward_defaults]\ntrial_wait = '6s'", &[]), Duration::from_secs(6));
    assert_eq!(wait("trial_wait = '7s'", &[]), Duration::from_secs(7));
    assert_eq!(wait("trial_wait = '7s'", &[("HOOKGATE__FORWARD__APP__TRIAL_WAIT", "8s")]), Duration::from_secs(8));
    let settings = load("[breaker]\ntrial_count = 4", &[("HOOKGATE__TRIAL__SIZE", "2kB")]);
    assert_eq!((settings.breaker.trial_count, settings.trial.size), (4, Size(2048)));
}

#[test]
fn the_frozen_view_refuses_a_newer_option_unless_it_has_its_default() {
    for (more, option) in [
        ("trial_wait = '7s'", "forward.app.trial_wait"),
        ("[forward_defaults]\ntrial_wait = '7s'", "forward.app.trial_wait"),
        ("[breaker]\ntrial_count = 4", "breaker.trial_count"),
        ("[trial]\nsize = '2kB'", "trial.size"),
    ] {
        let refused = view(more).unwrap_err();
        assert!(refused.starts_with(&format!("`{option}` is set")) && refused.contains("Settings::load"), "{refused}");
    }
    view("trial_wait = '5000ms'\n[trial]\nsize = '1024B'").unwrap();
    Config::from_toml(DEFAULT_TOML, &BTreeMap::new(), Mode::Serve).unwrap();
}

#[test]
fn a_changed_view_converts_with_its_change_and_the_defaults_of_newer_options() {
    let mut config = view("").unwrap();
    config.breaker.failures = 77;
    assert_eq!(Settings::try_from(config).unwrap().to_json(), load("[breaker]\nfailures = 77", &[]).to_json());
}

#[test]
fn a_newer_option_changes_the_fingerprint_only_if_it_is_set() {
    let before = view("").unwrap().fingerprint();
    assert_eq!(load("", &[]).fingerprint(), before);
    assert_ne!(load("trial_wait = '7s'", &[]).fingerprint(), before);
}

#[test]
fn a_newer_option_is_printed_and_checked() {
    let settings = load("trial_wait = '0s'\n[trial]\ntoken = { env = 'TOKEN' }", &[("TOKEN", "hunter2")]);
    let printed = settings.to_toml();
    for line in ["trial_wait = \"0s\"", "trial_count = 3", "size = \"1kB\"", "token = \"env:TOKEN (set, 7 bytes)\""] {
        assert!(printed.lines().any(|printed| printed == line), "{line}\n{printed}");
    }
    let refused = settings.refuse_contradictions().unwrap_err().to_string();
    assert!(refused.starts_with("`forward.app.trial_wait` is 0"), "{refused}");
}

#[test]
fn a_declaration_alone_refuses_a_wrong_type_a_wrong_value_and_another_kind_of_destination() {
    assert_eq!(load("trial_tag = 'a b'", &[]).forwards[0].trial_tag.as_ref().unwrap(), "a b");
    let refused = |text: String| {
        let loaded = Settings::from_toml(&text, &BTreeMap::new(), Mode::Serve);
        loaded.and_then(|settings| settings.refuse_contradictions()).unwrap_err().to_string()
    };
    let nats = FORWARD.replace("http://127.0.0.1:3000/", "nats://127.0.0.1") + "subject = 'a'\n";
    for (forward, tag, why) in [
        (FORWARD, "é", "can't be sent in a header"),
        (FORWARD, "123456789", "is too long"),
        (nats.as_str(), "a", "is for HTTP, and `forward.app.to` is a NATS server"),
    ] {
        let refused = refused(format!("{forward}trial_tag = '{tag}'"));
        assert!(refused.contains(&format!("`forward.app.trial_tag` {why}")), "{refused}");
    }
}

#[test]
fn a_reload_applies_a_newer_option_only_if_it_is_declared_so() {
    let changes = load("", &[]).changes_to(&load("trial_wait = '7s'\n[breaker]\ntrial_count = 4", &[])).unwrap();
    assert_eq!(changes.lines, ["~ forward app: trial_wait", "~ breaker: trial_count"]);
    let with_token = |value| load("[trial]\ntoken = { env = 'TOKEN' }", &[("TOKEN", value)]);
    let refused = with_token("first-1").changes_to(&with_token("other-2")).unwrap_err().to_string();
    assert!(refused.starts_with("`trial.token` changed, which needs a restart"), "{refused}");
}

#[test]
fn a_newer_option_is_in_the_reference_and_the_default_file() {
    let page = reference::page();
    assert!(page.contains("| `size` | size | `\"1kB\"` | no | A size on trial. |"), "{page}");
    assert!(page.contains("| `trial_wait` | duration | `\"5s\"` | yes |"), "{page}");
    let file = reference::default_file();
    assert!(file.contains("# A section on trial.\n[trial]\n# A size on trial.\nsize = \"1kB\"\n"), "{file}");
}
