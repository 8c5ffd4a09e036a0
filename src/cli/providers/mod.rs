//! `providers`: lists the built-in providers, and shows each provider's details and quirks.

mod hmac;
mod properties;

use hookgate_client::{Exit, Failure, Invocation, Table};
use hookgate_providers::{ALL, Provider, Warning, find};

use properties::LABEL_WIDTH;

#[derive(Debug, clap::Subcommand)]
pub(super) enum Command {
    /// List the providers, or those that match a query
    List {
        /// Words to find in a provider's name, signature scheme or warnings, such as `ed25519` or `body_not_signed`
        query: Vec<String>,
    },
    /// Show a provider's signature scheme, id fields and known quirks
    Show {
        /// The provider's name
        provider: String,
    },
}

pub(super) fn run(invocation: &Invocation, command: &Command) -> Result<Exit, Failure> {
    match command {
        Command::List { query } => list(invocation, query)?,
        Command::Show { provider } if provider == "hmac" => hmac::show(invocation.screen),
        Command::Show { provider } => show(invocation, known(provider)?),
    }
    Ok(Exit::Done)
}

/// The provider of this name, or a failure that suggests similar names.
pub(super) fn known(name: &str) -> Result<&'static Provider, Failure> {
    find(name).ok_or_else(|| unknown(name))
}

pub(super) fn unknown(name: &str) -> Failure {
    let similar_names = ALL.iter().filter(|provider| similar(name, provider.name));
    let mut near: Vec<&str> = similar_names.map(|provider| provider.name).collect();
    // Swapped letters are the most common typo, so a name with all the typed letters comes first.
    near.sort_by_key(|known| !name.chars().all(|letter| known.contains(letter)));

    // A title also names the provider's products, such as Meta's WhatsApp.
    for provider in ALL {
        let mut words = provider
            .title
            .split(|letter: char| !letter.is_alphanumeric());
        if words.any(|word| word.eq_ignore_ascii_case(name)) && !near.contains(&provider.name) {
            near.push(provider.name);
        }
    }

    let failure = Failure::new(Exit::NotFound, format!("no provider is called \"{name}\""));
    match near.as_slice() {
        [] => failure
            .advise("`hookgate providers list` shows them; use \"hmac\" for other senders that sign with an HMAC"),
        near => failure.advise(format!("did you mean {}?", near.join(" or "))),
    }
}

/// Whether `written` is probably a misspelling of `known`. It is if one name contains the other, or if they share at
/// least a third of their pairs of adjacent letters.
fn similar(written: &str, known: &str) -> bool {
    let written = written.to_ascii_lowercase();
    if written.len() >= 3 && (known.contains(&written) || written.contains(known)) {
        return true;
    }
    let pairs = |text: &str| -> Vec<[u8; 2]> {
        text.as_bytes()
            .windows(2)
            .map(|pair| [pair[0], pair[1]])
            .collect()
    };
    let ours = pairs(&written);
    let theirs = pairs(known);
    let shared = ours.iter().filter(|pair| theirs.contains(pair)).count();
    3 * shared >= ours.len().max(theirs.len()).max(1)
}

fn list(invocation: &Invocation, query: &[String]) -> Result<(), Failure> {
    let found: Vec<&Provider> = ALL
        .iter()
        .copied()
        .filter(|provider| matches_query(provider, query))
        .collect();
    if found.is_empty() {
        return Err(unknown(&query.join(" ")));
    }
    let mut table = Table::new(["NAME", "SIGNATURE", "WARNING", "RETRIES", "SAMPLES", "DOCS"]);
    for provider in &found {
        table.row([
            provider.name.to_owned(),
            provider.scheme.to_string(),
            forgery_warnings(provider),
            if provider.resends_automatically {
                "yes"
            } else {
                "no"
            }
            .to_owned(),
            provider.samples.len().to_string(),
            provider.docs.to_owned(),
        ]);
    }
    invocation.screen.table(&table);
    invocation
        .screen
        .line("\nFor any other sender that signs with an HMAC, run `hookgate init hmac`.");
    invocation
        .screen
        .value(&found.into_iter().map(properties::value).collect::<Vec<_>>());
    Ok(())
}

/// Whether the provider's name, title, signature and warnings contain every word of the query.
fn matches_query(provider: &Provider, query: &[String]) -> bool {
    let warnings: Vec<&str> = provider
        .warnings()
        .iter()
        .map(|warning| warning.as_str())
        .collect();
    let text = format!(
        "{} {} {} {}",
        provider.name,
        provider.title,
        provider.scheme,
        warnings.join(" ")
    );
    let text = text.to_ascii_lowercase();
    query
        .iter()
        .all(|word| text.contains(&word.to_ascii_lowercase()))
}

/// Lists only the warnings about weaknesses that let an attacker forge events. `providers show` lists all warnings.
fn forgery_warnings(provider: &Provider) -> String {
    let allows_forgery = |warning: &Warning| {
        matches!(
            warning,
            Warning::SecretInRequest | Warning::SecretInUrl | Warning::BodyNotSigned
        )
    };
    provider
        .warnings()
        .into_iter()
        .filter(allows_forgery)
        .map(Warning::as_str)
        .collect::<Vec<_>>()
        .join(", ")
}

fn show(invocation: &Invocation, provider: &Provider) {
    let screen = invocation.screen;
    screen.line(format!("{} ({})", provider.title, provider.name));
    for (label, text) in properties::facts(provider) {
        screen.line(format!("  {label:<LABEL_WIDTH$} {text}"));
    }
    screen.value(&properties::value(provider));
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn misspelled_provider_name_suggests_the_intended_one() {
        for (slip, meant) in [
            ("strpie", "stripe"),
            ("Github", "github"),
            ("shop", "shopify"),
            ("standard", "standard-webhooks"),
        ] {
            assert!(
                unknown(slip).to_string().contains(meant),
                "{slip}: {}",
                unknown(slip)
            );
        }
        assert!(unknown("zzz").to_string().contains("providers list"));
    }

    #[test]
    fn a_query_finds_by_name_signature_and_warning() {
        let found = |query: &str| -> Vec<&str> {
            let query: Vec<String> = query.split_whitespace().map(str::to_owned).collect();
            ALL.iter()
                .filter(|provider| matches_query(provider, &query))
                .map(|provider| provider.name)
                .collect()
        };
        assert_eq!(found("").len(), ALL.len());
        assert!(found("GitHub").contains(&"github"));
        assert!(found("ed25519").contains(&"discord"));
        assert!(
            found("body_not_signed").contains(&"mailgun")
                && !found("body_not_signed").contains(&"stripe")
        );
        assert_eq!(found("stripe nonsense"), Vec::<&str>::new());
    }

    #[test]
    fn a_products_name_suggests_its_provider() {
        for product in ["whatsapp", "Instagram"] {
            let message = unknown(product).to_string();
            assert!(
                message.contains("meta") && !message.contains("hmac"),
                "{message}"
            );
        }
    }
}
