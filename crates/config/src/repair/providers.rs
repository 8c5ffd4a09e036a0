//! The options that each provider's repair takes, and their checks.

use hookgate_base::jwt::Key;

use super::{RepairMethod, RepairRules, RepairSettings};
use crate::Secret;
use crate::validators::refuse_if;

pub(crate) const ALL: [RepairRules; 8] = [
    CHARGEBEE, GITHUB, GITLAB, PADDLE, PAYPAL, SQUARE, STRIPE, WORKOS,
];

fn only_fetched(repair: &RepairSettings) -> Result<(), String> {
    refuse_if(
        repair.method == RepairMethod::Resend,
        "the provider's API does not send an event again: remove `repair.method`",
    )
}

pub const CHARGEBEE: RepairRules = RepairRules {
    provider: "chargebee",
    options: &["token", "site"],
    check: chargebee,
};

fn chargebee(settings: &RepairSettings) -> Result<String, String> {
    only_fetched(settings)?;
    settings
        .token
        .as_ref()
        .ok_or("`token` is not set: give it an API key of the site")?;
    let is_name = |site: &str| {
        !site.is_empty() && site.chars().all(|c| c.is_ascii_alphanumeric() || c == '-')
    };
    match (&settings.site, &settings.api_url) {
        (Some(site), _) if is_name(site) => Ok(format!("https://{site}.chargebee.com")),
        (Some(_), _) => Err(
            "`site` is not a site's name: for acme-test.chargebee.com, write \"acme-test\""
                .to_owned(),
        ),
        (None, Some(url)) => Ok(url.as_str().to_owned()),
        (None, None) => {
            Err("`site` is not set: for acme.chargebee.com, write `site = \"acme\"`".to_owned())
        }
    }
}

pub const GITHUB: RepairRules = RepairRules {
    provider: "github",
    options: &[
        "token",
        "app_id",
        "private_key",
        "repository",
        "organization",
    ],
    check: github,
};

fn github(repair: &RepairSettings) -> Result<String, String> {
    let is_name = |name: &str| {
        !matches!(name, "" | "." | "..")
            && name
                .chars()
                .all(|c| c.is_ascii_alphanumeric() || "-_.".contains(c))
    };
    let is_repository = |full: &str| {
        full.split_once('/')
            .is_some_and(|(owner, name)| is_name(owner) && is_name(name))
    };
    let is_site = repair
        .api_url
        .as_ref()
        .is_some_and(|url| url.host_str() == Some("github.com"));
    let fault = match (
        &repair.token,
        &repair.app_id,
        &repair.private_key,
        &repair.repository,
        &repair.organization,
    ) {
        (None, None, None, ..) => {
            "there are no credentials: set `token`, or `app_id` and `private_key`"
        }
        (Some(_), Some(_), ..) | (Some(_), _, Some(_), ..) => {
            "set either `token`, or `app_id` and `private_key`"
        }
        (_, Some(_), None, ..) => {
            "`app_id` has no `private_key`: generate one in the App's settings"
        }
        (_, None, Some(_), ..) => "`private_key` has no `app_id`: copy it from the App's settings",
        (.., Some(_), Some(_)) => {
            "a hook belongs to either a `repository` or an `organization`: set only one"
        }
        (Some(_), .., None, None) => {
            "`token` needs the hook's `repository` or `organization`; an App's own hook needs `app_id` and `private_key`"
        }
        (.., Some(name), _) if !is_repository(name) => {
            "write `repository` as owner and name, as in \"acme/shop\""
        }
        (.., Some(name)) if !is_name(name) => "write `organization` as in its URL, as in \"acme\"",
        _ if is_site => "`api_url` is GitHub's website: leave it out",
        (_, _, Some(key), ..) => &Key::parse(key.expose())
            .err()
            .map(|error| error.to_string())
            .unwrap_or_default(),
        _ => "",
    };
    if fault.is_empty() {
        Ok("https://api.github.com".to_owned())
    } else {
        Err(fault.to_owned())
    }
}

pub const GITLAB: RepairRules = RepairRules {
    provider: "gitlab",
    options: &["token", "project", "group"],
    check: gitlab,
};

fn gitlab(repair: &RepairSettings) -> Result<String, String> {
    repair
        .token
        .as_ref()
        .ok_or("`token` is not set: give an access token with the scope `api`")?;
    if repair.method == RepairMethod::Fetch {
        return Err(
            "`method` is \"fetch\", but GitLab's events can only be sent again: remove it".into(),
        );
    }
    let (option, path) = match (&repair.project, &repair.group) {
        (Some(project), None) => ("project", project),
        (None, Some(group)) => ("group", group),
        (None, None) => {
            return Err(
                "say which hook it is: set `project` or `group`, as in \"acme/shop\"".into(),
            );
        }
        (Some(_), Some(_)) => {
            return Err(
                "`project` and `group` are both set: keep the one that has the hook".into(),
            );
        }
    };
    let is_name = |name: &str| {
        name.contains(|c: char| c != '.')
            && name
                .chars()
                .all(|c| c.is_ascii_alphanumeric() || "_-.".contains(c))
    };
    if !path.split('/').all(is_name) {
        return Err(format!(
            "`{option}` is not a path or an id: write it as in \"acme/shop\", without the host"
        ));
    }
    Ok("https://gitlab.com/api/v4".into())
}

pub const PADDLE: RepairRules = RepairRules {
    provider: "paddle",
    options: &["token"],
    check: paddle,
};

/// A key names its environment: <https://developer.paddle.com/api-reference/about/api-keys>.
fn paddle(repair: &RepairSettings) -> Result<String, String> {
    let token = repair
        .token
        .as_ref()
        .ok_or("`token` is not set: give an API key that may read notifications")?;
    let token = token.expose().trim();
    if token.starts_with("pdl_ntfset_") {
        return Err(
            "`token` is a destination's secret key, which belongs in `secrets`: give an API key"
                .into(),
        );
    }
    Ok(if token.starts_with("pdl_sdbx_") {
        "https://sandbox-api.paddle.com"
    } else {
        "https://api.paddle.com"
    }
    .into())
}

pub const PAYPAL: RepairRules = RepairRules {
    provider: "paypal",
    options: &["client_id", "client_secret"],
    check: paypal,
};

fn paypal(repair: &RepairSettings) -> Result<String, String> {
    let unset =
        |option| format!("`{option}` is not set: give that of the PayPal app that has the webhook");
    repair
        .client_id
        .as_ref()
        .ok_or_else(|| unset("client_id"))?;
    repair
        .client_secret
        .as_ref()
        .ok_or_else(|| unset("client_secret"))?;
    Ok("https://api-m.paypal.com".into())
}

pub const SQUARE: RepairRules = RepairRules {
    provider: "square",
    options: &["token"],
    check: square,
};

fn square(settings: &RepairSettings) -> Result<String, String> {
    only_fetched(settings)?;
    settings
        .token
        .as_ref()
        .ok_or("`token` is not set: give it the application's personal access token")?;
    Ok("https://connect.squareup.com".to_owned())
}

pub const STRIPE: RepairRules = RepairRules {
    provider: "stripe",
    options: &["token", "accounts"],
    check: stripe,
};

/// The prefixes are those of <https://docs.stripe.com/keys>.
pub(crate) fn check_stripe_key(key: &Secret) -> Result<(), String> {
    let unfit = [
        ("pk_", "a publishable key"),
        ("whsec_", "a signing secret"),
        ("sk_org", "an organization's key"),
    ];
    if let Some((_, what)) = unfit
        .iter()
        .find(|(prefix, _)| key.expose().trim().starts_with(prefix))
    {
        return Err(format!(
            "is {what}: use a restricted key (rk_…) or a secret key (sk_…) of the account"
        ));
    }
    Ok(())
}

fn stripe(repair: &RepairSettings) -> Result<String, String> {
    let key = repair
        .token
        .as_ref()
        .ok_or("`token` is not set: give it a restricted key (rk_…) or a secret key (sk_…)")?;
    check_stripe_key(key).map_err(|why| format!("`token` {why}"))?;
    let is_id = |id: &String| {
        id.starts_with("acct_") && id.chars().all(|c| c.is_ascii_alphanumeric() || c == '_')
    };
    if repair.accounts != ["*"] && !repair.accounts.iter().all(is_id) {
        return Err(
            "write `accounts` as ids that begin with acct_, or as [\"*\"] for all".to_owned(),
        );
    }
    Ok("https://api.stripe.com".to_owned())
}

pub const WORKOS: RepairRules = RepairRules {
    provider: "workos",
    options: &["token"],
    check: workos,
};

fn workos(settings: &RepairSettings) -> Result<String, String> {
    only_fetched(settings)?;
    settings
        .token
        .as_ref()
        .ok_or("`token` is not set: give it an API key of the webhook's environment (sk_…)")?;
    Ok("https://api.workos.com".to_owned())
}
