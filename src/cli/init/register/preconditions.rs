//! Checks that a provider could deliver to a source, before any request is made to register it.

use hookgate_base::outbound::is_public;
use hookgate_client::Failure;
use hookgate_config::{Settings, Severity, SourceSettings};
use hookgate_repair::webhooks::endpoint::SourceUrl;
use reqwest::Url;

/// Fails if the source is disabled, or if it or its `repair` has an error.
pub(super) fn check_source(source: &SourceSettings, settings: &Settings) -> Result<(), Failure> {
    let table = format!("source.{}", source.name);
    if !source.enabled {
        let provider = source.provider.title;
        let why = format!("[{table}] is disabled, so {provider} would get 404");
        return Err(Failure::no(why).advise("remove its `enabled = false`"));
    }

    // Errors in other options may come from the sections that were not loaded.
    let repair_table = format!("{table}.repair");
    for found in settings.option_problems() {
        let is_relevant = found.option == table || found.is_within(&repair_table);
        if is_relevant && found.problem.severity == Severity::Error {
            return Err(Failure::no(found.problem.sentence));
        }
    }
    Ok(())
}

/// The URL to give the provider, with the `url_key`. Fails if there is none, or if the provider can't reach it.
pub(super) fn public_url(
    source: &SourceSettings,
    source_url: &SourceUrl,
    tunnel_advice: &str,
    notes: &mut Vec<String>,
) -> Result<Url, Failure> {
    let provider = source.provider.title;
    let Some(url) = source_url.whole().and_then(|url| Url::parse(&url).ok()) else {
        let why = format!("{provider} needs the gateway's public URL, which is not configured");
        let advice = format!("add --public-url URL, or set `server.public_url`. {tunnel_advice}");
        return Err(Failure::usage(why).advise(advice));
    };

    let repair = source.repair.as_ref();
    let api_url = repair.and_then(|repair| repair.api_url.as_deref());
    match check_reachable(provider, &url, api_url) {
        Ok(note) => notes.extend(note),
        Err(why) => {
            let advice = format!("give the gateway's public URL. {tunnel_advice}");
            return Err(Failure::no(why).advise(advice));
        }
    }
    Ok(url)
}

/// Fails if the provider certainly can't deliver to `url`, and returns a note if there is a doubt. The URL is not tried,
/// because the gateway need not run yet.
fn check_reachable(
    provider: &str,
    url: &Url,
    api_url: Option<&Url>,
) -> Result<Option<String>, String> {
    let host = url.host_str().unwrap_or_default();
    if is_public(host) {
        if url.scheme() == "http" {
            let note = "the URL begins with http://, so webhooks travel unencrypted";
            return Ok(Some(note.to_owned()));
        }
        return Ok(None);
    }

    // A self-hosted provider, such as GitHub Enterprise Server, may be in the gateway's network.
    match api_url.and_then(Url::host_str) {
        None | Some("api.github.com" | "api.stripe.com") => Err(format!(
            "{provider} can't reach {host}, which is not on the internet"
        )),
        Some(_) => Ok(Some(format!(
            "{host} is not on the internet, so {provider} reaches it only from the same network"
        ))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn private_webhook_url_is_accepted_only_for_a_self_hosted_provider() {
        let own: Url = "https://git.example.com/api/v3".parse().unwrap();
        for private in [
            "http://localhost:8080",
            "https://10.0.0.7",
            "https://[::1]",
            "https://gateway",
            "https://a.local",
        ] {
            let url = private.parse().unwrap();
            assert!(check_reachable("GitHub", &url, None).is_err(), "{private}");
            assert!(
                check_reachable("GitHub", &url, Some(&own))
                    .unwrap()
                    .is_some(),
                "{private}"
            );
        }
        assert_eq!(
            check_reachable(
                "GitHub",
                &"https://hooks.example.com".parse().unwrap(),
                None
            ),
            Ok(None)
        );
    }

    fn check_with(options: &str) -> Result<(), Failure> {
        let text = format!("[source.shop]\nprovider = 'stripe'\nsecrets = ['whsec_1']\n{options}");
        let settings =
            Settings::from_toml(&text, &Default::default(), hookgate_config::Mode::Dev).unwrap();
        check_source(&settings.sources["shop"], &settings)
    }

    #[test]
    fn only_errors_that_concern_repair_stop_the_registration() {
        let repair = "repair = { token = 'rk_test_key' }\n";
        assert!(check_with(&format!("{repair}respond_within = '0s'")).is_ok());

        let other_ids = check_with(&format!("{repair}delivery_id = 'json:/other'")).unwrap_err();
        assert!(
            other_ids
                .sentence()
                .starts_with("`source.shop.delivery_id`")
        );

        let unsupported =
            check_with("repair = { token = 'rk_test_key', repository = 'a/b' }").unwrap_err();
        assert!(
            unsupported
                .sentence()
                .starts_with("`source.shop.repair.repository`")
        );
    }
}
