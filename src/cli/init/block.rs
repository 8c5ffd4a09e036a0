//! Generates the text that `init` writes: a source with explanatory comments for hookgate.toml, and a line for .env.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;

use super::guide::{Form, Guide, SecretOrigin};

/// Returns the TOML block that configures the new source. `init` appends the block to the configuration file.
pub(super) fn source(
    name: &str,
    provider: &str,
    docs: &str,
    notes: &[String],
    url_key_variable: Option<&str>,
) -> String {
    let variable = variable_for(name);
    let key = url_key_variable.map_or("", |_| "/URL_KEY");
    let mut block = format!("# {provider}: POST /in/{name}{key}\n");
    if !docs.is_empty() {
        block += &format!("# {docs}\n");
    }
    for note in notes {
        block += &comment(note);
    }
    let (explained, named) = match provider {
        "api" => (
            "# Give each caller a token. The name identifies the caller; a caller may have several tokens.",
            "name = \"app\", ",
        ),
        _ => (
            "# Any of these secrets is accepted. Add a second one during rotation.",
            "",
        ),
    };
    block += &format!(
        "[source.{name}]\n\
         provider = \"{provider}\"\n\
         {explained}\n\
         secrets = [{{ {named}env = \"{variable}\" }}]\n"
    );
    if sets_tenant(provider) {
        block += "# Each event's tenant is its shop's domain.\n\
                  tenant_from = \"provider\"\n";
    }
    if let Some(variable) = url_key_variable {
        block += &format!(
            "# The provider's signature does not cover the whole request, so the URL ends in this secret.\n\
             url_key = {{ env = \"{variable}\" }}\n"
        );
    }
    if provider == "hmac" {
        block += HMAC;
    } else if provider != "api" {
        block += "# If a known id has a new body, \"park\" stores it for review, \"skip\" only stores it, and \"process\" runs it.\n\
                  #on_conflict = \"park\"\n";
    }
    block += &format!(
        "\n# Uncomment this handler to POST each event to your application. Handler names must be unique.\n\
         # To generate its secret: echo \"APP_SECRET=whsec_$(openssl rand -hex 24)\" >> .env\n\
         # To try it without signatures, set sign = \"none\" instead of `secret`.\n\
         #[[forward]]\n\
         #name   = \"app\"\n\
         #from   = \"{name}\"\n\
         #to     = \"http://127.0.0.1:3000/hooks/{name}\"\n\
         #secret = {{ env = \"APP_SECRET\" }}\n"
    );
    if provider == "api" {
        block += "# Set this if your application honours Idempotency-Key. Otherwise see `method`, `lookup` and `hold`.\n\
                  #idempotent = true\n";
    }
    block.replace("NAME.hmac", &format!("{name}.hmac"))
}

/// Whether `init` sets `tenant_from`. Every Shopify webhook belongs to a shop. Other providers' events have a tenant only
/// in some setups, such as a GitHub App or Stripe Connect.
pub(super) fn sets_tenant(provider: &str) -> bool {
    provider == "shopify"
}

const HMAC: &str = "\
# The sender's signature scheme. These are defaults and examples: check them against the sender's documentation.
[source.NAME.hmac]
# The header with the signature.
header = \"x-signature\"
#algorithm = \"sha256\"            # sha1, sha256, sha512
#encoding = \"hex\"                # hex, base64
#prefix = \"sha256=\"              # the text before the signature
#signs = [\"timestamp\", \".\", \"body\"]
#timestamp = \"header:x-timestamp\"
# A guess: where the event's id is. It must stay the same across retries. `hookgate status` fails if no event has
# this field. If the sender has no ids, remove the line, and events are not deduplicated.
delivery_id = \"json:/id\"
# A guess: where the event's type is.
event_type = \"json:/type\"
#ordering_key = \"json:/data/id\"
";

/// Wraps a sentence into TOML comment lines.
fn comment(sentence: &str) -> String {
    const WIDTH: usize = 110;
    let mut lines = vec!["#".to_owned()];
    for word in sentence.split(' ') {
        if lines
            .last()
            .is_some_and(|line| line.chars().count() + word.chars().count() > WIDTH)
        {
            lines.push("#".to_owned());
        }
        if let Some(line) = lines.last_mut() {
            line.push(' ');
            line.push_str(word);
        }
    }
    lines.join("\n") + "\n"
}

/// Returns the name of the environment variable for a source's secret, such as `SHOP_EU_SECRET` for `shop-eu`.
pub(super) fn variable_for(name: &str) -> String {
    format!("{}_SECRET", variable_prefix(name))
}

pub(super) fn url_key_variable_for(name: &str) -> String {
    format!("{}_URL_KEY", variable_prefix(name))
}

/// A shell accepts no variable whose name begins with a digit.
fn variable_prefix(name: &str) -> String {
    let start = if name.starts_with(|c: char| c.is_ascii_digit()) {
        "SOURCE_"
    } else {
        ""
    };
    format!("{start}{}", name.to_ascii_uppercase().replace('-', "_"))
}

/// Returns the line for .env. If the provider generates the secret, the user must paste it in, so the value is left
/// blank. A blank secret causes a clear error, whereas a forgotten placeholder could be accepted as the secret. The
/// blank value is written as `''`, so that a shell does not interpret `$` or `\` in a secret pasted between the quotes.
pub(super) fn env_line(variable: &str, guide: &Guide, random: [u8; 32]) -> String {
    match guide.secret {
        SecretOrigin::Ours(form) => format!("{variable}={}\n", secret(form, random)),
        SecretOrigin::Theirs(place) => format!("# {}: {place}\n{variable}=''\n", guide.name),
    }
}

pub(super) fn secret(form: Form, random: [u8; 32]) -> String {
    match form {
        Form::Hex => hex::encode(random),
        Form::Whsec => format!("whsec_{}", STANDARD.encode(random)),
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use hookgate_providers::ALL;

    use super::*;
    use crate::cli::init::guide::guide;
    use crate::cli::init::notes::notes;
    use crate::cli::init::url_key;
    use hookgate_config::{Mode, Settings, Severity};

    fn block(name: &str, provider: &str) -> String {
        let known = hookgate_providers::find(provider);
        let key_variable = known
            .is_some_and(url_key::is_needed)
            .then(|| url_key_variable_for(name));
        source(
            name,
            provider,
            "https://example.com/docs",
            &known.map(notes).unwrap_or_default(),
            key_variable.as_deref(),
        )
    }

    #[test]
    fn every_block_is_accepted_by_the_configuration_and_passes_check() {
        let secret = "whsec_aG9va2dhdGUgdGVzdCBrZXksIDI0IGJ5dGVz".to_owned();
        let key = hookgate_providers::Secret::new(secret.as_str()).expect("not blank");
        // Skip providers that refuse this test secret because they need another format. The secret's format does not
        // affect the generated block.
        let any_text = ALL
            .iter()
            .filter(|provider| provider.check_secret(&key).is_ok());
        let providers: Vec<&str> = any_text
            .map(|provider| provider.name)
            .chain(["hmac"])
            .collect();
        assert!(providers.len() > 100, "{}", providers.len());
        for provider in providers {
            let secret = secret.clone();
            let env = BTreeMap::from([
                ("SHOP_EU_SECRET".to_owned(), secret),
                ("SHOP_EU_URL_KEY".to_owned(), "0123456789abcdef".to_owned()),
            ]);
            let text = block("shop-eu", provider);
            let text = format!("[server]\npublic_url = 'https://hooks.example.com'\n{text}");
            let config = Settings::from_toml(&text, &env, Mode::Serve)
                .unwrap_or_else(|error| panic!("{error}\n{text}"));
            let problems: Vec<_> = config
                .contradictions()
                .into_iter()
                .filter(|problem| problem.severity > Severity::Note)
                .collect();
            assert!(problems.is_empty(), "{provider}: {problems:?}");
            assert_eq!(config.sources["shop-eu"].provider.name, provider);
        }
    }

    #[test]
    fn commented_out_options_are_valid_when_uncommented() {
        for provider in ["stripe", "hmac", "api"] {
            let text: String = block("shop", provider)
                .lines()
                .map(|line| match line.strip_prefix('#') {
                    Some(option) if !option.starts_with(' ') => format!("{option}\n"),
                    _ => format!("{line}\n"),
                })
                .collect();
            let whsec = "whsec_aG9va2dhdGUgdGVzdCBrZXksIDI0IGJ5dGVz".to_owned();
            let env =
                ["SHOP_SECRET", "APP_SECRET"].map(|variable| (variable.to_owned(), whsec.clone()));
            let config = Settings::from_toml(&text, &env.into(), Mode::Serve)
                .unwrap_or_else(|error| panic!("{error}\n{text}"));
            let forwards: Vec<_> = config
                .forwards
                .iter()
                .map(|it| (it.name.as_str(), it.to.as_str()))
                .collect();
            assert_eq!(forwards, [("app", "http://127.0.0.1:3000/hooks/shop")]);
        }
    }

    #[test]
    fn a_generated_secret_is_one_its_provider_accepts_and_an_unknown_one_is_left_blank() {
        for provider in ALL {
            let guide = guide(provider.name, Some(provider)).expect("built in");
            let line = env_line("X", &guide, [7; 32]);
            let value = line
                .lines()
                .last()
                .and_then(|line| line.strip_prefix("X="))
                .expect("X is set");
            match guide.secret {
                SecretOrigin::Theirs(_) => assert_eq!(value, "''", "{}", provider.name),
                SecretOrigin::Ours(_) => {
                    let secret = hookgate_providers::Secret::new(value).expect("not blank");
                    assert_eq!(provider.check_secret(&secret), Ok(()), "{}", provider.name);
                }
            }
        }
    }
}
