//! `/sources`: shows sources and manages pairing, the handshake in which a provider sends its secret. Operators can
//! list paired secrets, forget them, and allow pairing for a limited time.

use std::collections::HashMap;
use std::time::Duration;

use hookgate_api::configured::Configured;
use hookgate_api::{
    ApiError, Body, CURSOR, Caller, Json, JsonResult, LIMIT, OperatorState, Page, Parameter,
    Parameters, Path, Role, Routes,
};
use hookgate_config::{RetentionClass, declared_name, is_endpoint, parse_duration};
use hookgate_providers::MAX_SECRETS;
use hookgate_receive::credentials::pairing_window;
use hookgate_receive::sql::pairing;
use hookgate_receive::sql::secret_uses::{self, UseRow};
use hookgate_repair::report::{self, Completeness, Which};
use hookgate_store::sql::config::configuration::{self, Limits};
use hookgate_store::sql::search::Stamp;
use sqlx::PgConnection;

use super::api::{
    DeclaredSource, ForgetRequest, PairRequest, PairedSecret, PairingOpened, ProviderFacts,
    SecretForgotten, SecretUse, Source, SourceDetail,
};
use super::sql;

#[rustfmt::skip]
pub(crate) fn table(routes: Routes) -> Routes {
    routes
        .get("/sources", "Lists the configured sources and templates; paginated only if a limit is given", &[SEARCH, TEMPLATE, LIMIT, CURSOR], list)
        .get("/sources/{name}", "Shows a source with its pairing window and paired secrets, without the secrets' values", &[], show)
        .post(Role::Operate, "/sources/{name}/pair", "Opens a pairing window, in which a source accepts one secret from its provider's handshake", pair)
        .post(Role::Operate, "/sources/{name}/forget", "Deletes a paired secret", forget)
}

const SEARCH: Parameter = Parameter::text("search", "Text that the name must contain");
const TEMPLATE: Parameter = Parameter::word(
    "template",
    &["true", "false"],
    "`true` returns only templates, and `false` only other sources",
);

/// How long a pairing window stays open if the request specifies no duration.
const DEFAULT_PAIRING_WINDOW: Duration = Duration::from_secs(600);
const MIN_PAIRING_WINDOW: Duration = Duration::from_secs(1);
const MAX_PAIRING_WINDOW: Duration = Duration::from_secs(86_400);

const NO_SOURCE: ApiError = ApiError::NotFound("there is no such source");

async fn list(operator: OperatorState, parameters: Parameters) -> JsonResult<Page<Source>> {
    let limit = parameters
        .get("limit")
        .map(|_| parameters.limit())
        .transpose()?;
    let [after, part] = ["cursor", "search"].map(|name| parameters.get(name).unwrap_or_default());
    let template = parameters.word("template")?.map(|word| word == "true");

    let mut tx = operator.read().await?;
    let rows = sql::in_file(
        &mut tx,
        after,
        &part.to_lowercase(),
        template,
        limit.map(|limit| limit + 1),
    )
    .await?;
    let names: Vec<&str> = rows.iter().map(|row| row.name.as_str()).collect();
    let uses = secret_uses::for_sources(&mut tx, &names).await?;
    let uses: HashMap<_, _> = uses
        .chunk_by(|a, b| a.source == b.source)
        .map(|of| (&of[0].source, of))
        .collect();
    let settings = operator.settings();
    let limits = configuration::limits(&mut tx).await?;
    let repairs = report::read(&mut tx, Which::All).await?;
    let mut repairs: HashMap<_, _> = repairs
        .into_iter()
        .map(|state| (state.source.clone(), state))
        .collect();
    let items = rows.into_iter().map(|row| {
        let repair = repairs.remove(&row.name);
        let uses = uses.get(&row.name).copied().unwrap_or_default();
        shown(&settings.configured, row, uses, &limits, repair)
    });
    Ok(Json(Page::cut(
        items.collect(),
        limit.unwrap_or(i32::MAX.into()),
        |last| last.row.name.clone(),
    )))
}

async fn show(operator: OperatorState, Path(name): Path<String>) -> JsonResult<SourceDetail> {
    let mut tx = operator.read().await?;
    let row = find(&mut tx, &name).await?;
    let window = pairing::window(&mut tx, &name).await?;
    let rows = pairing::secrets(&mut tx, &name).await?;
    let uses = secret_uses::for_sources(&mut tx, &[name.as_str()]).await?;
    let settings = operator.settings();
    let limits = configuration::limits(&mut tx).await?;
    let secrets = rows.into_iter().map(|row| {
        let sealed_with = settings.configured.sealing.age_of(&row.key_id);
        PairedSecret { row, sealed_with }
    });
    let secrets = secrets.collect();
    let provider_facts = settings
        .configured
        .provider(&row.name, &row.provider)
        .map(ProviderFacts::from);
    let repair = report::read(&mut tx, Which::Named(&name)).await?.pop();
    let mut source = shown(&settings.configured, row, &uses, &limits, repair);
    if is_endpoint(&name) {
        source.configured_secrets = Some(sql::secrets_of_endpoint(&mut tx, &name).await?.len());
    }

    Ok(Json(SourceDetail {
        source,
        provider_facts,
        window,
        secrets,
    }))
}

async fn find(conn: &mut PgConnection, name: &str) -> Result<DeclaredSource, ApiError> {
    sql::named(conn, name).await?.ok_or(NO_SOURCE)
}

fn shown(
    configured: &Configured,
    row: DeclaredSource,
    uses: &[UseRow],
    limits: &Limits,
    repair: Option<Completeness>,
) -> Source {
    let class = RetentionClass::ALL
        .into_iter()
        .find(|class| class.as_str() == row.retention);
    let kept = class
        .filter(|_| limits.are_set())
        .map(|class| limits.retention().of(class));
    let provider = configured.provider(&row.name, &row.provider);
    let declared = configured.sources.get(declared_name(&row.name));
    let here = configured
        .sources
        .get(&row.name)
        .filter(|source| !source.is_template);
    let last = |usage_id: i32| {
        uses.iter()
            .find(|one| one.usage_id == usage_id)
            .and_then(|one| one.used_at)
    };
    let own = here.iter().flat_map(|source| (0..).zip(&source.secrets));
    let own = own.map(|(secret_index, (name, usage_id))| SecretUse {
        secret_index,
        name: name.clone(),
        last_used_at: last(*usage_id),
    });
    let paired = uses.iter().filter(|one| one.usage_id <= i16::MAX.into());
    let paired = paired.map(|one| SecretUse {
        secret_index: one.usage_id,
        name: None,
        last_used_at: one.used_at,
    });
    Source {
        secret_uses: own.chain(paired).collect(),
        configured_secrets: here.map(|source| source.secrets.len()),
        retention_seconds: declared.map(|source| kept.unwrap_or(source.kept).as_secs()),
        address: here.map(|source| source.address.clone()),
        offers_secrets: provider.is_some_and(|provider| provider.offers_secrets()),
        signed: provider.map(|provider| provider.covers.into()),
        repair,
        row,
    }
}

/// Opens a pairing window: a limited time during which the provider can send the source one signing secret in a
/// handshake.
async fn pair(
    operator: OperatorState,
    caller: Caller,
    Path(name): Path<String>,
    Body(request): Body<PairRequest>,
) -> JsonResult<PairingOpened> {
    let length = length(request)?;
    let row = find(&mut *operator.read().await?, &name).await?;
    if row.template {
        return Err(ApiError::Invalid(format!(
            "the source {name} is a template: pair one of its endpoints, {name}.ID"
        )));
    }

    let own = sql::secrets_of_endpoint(&mut *operator.read().await?, &name)
        .await?
        .len();
    let settings = operator.settings();
    let configured = &settings.configured;
    if !configured
        .provider(&name, &row.provider)
        .is_some_and(|provider| provider.offers_secrets())
    {
        return Err(ApiError::Invalid(format!(
            "provider \"{}\" sends no secret in a handshake: set the source's `secrets` to the value it shows",
            row.provider
        )));
    }
    if !configured.sealing.can_seal() {
        return Err(ApiError::invalid(
            "`secrets.sealing_key` is not set, so a secret could not be kept: make a key with `openssl rand -base64 32`, refer \
             to it as { env = \"HOOKGATE_SEALING_KEY\" } there, and start every gateway with it",
        ));
    }

    let live = configured
        .sources
        .get(&name)
        .map_or(own, |source| source.secrets.len()) as i64
        + row.paired_secrets;
    if live >= MAX_SECRETS as i64 {
        return Err(ApiError::Invalid(format!(
            "the source has {live} live secrets and at most {MAX_SECRETS} are tried: forget the oldest first"
        )));
    }

    let closes_at = pairing_window::open(&operator.pool, &name, length, &caller.name)
        .await?
        .ok_or(NO_SOURCE)?;
    Ok(Json(PairingOpened {
        source: name,
        closes_at: Stamp(closes_at),
    }))
}

fn length(request: PairRequest) -> Result<Duration, ApiError> {
    let Some(text) = request.r#for else {
        return Ok(DEFAULT_PAIRING_WINDOW);
    };
    let length = parse_duration(&text).map_err(ApiError::Invalid)?;
    if (MIN_PAIRING_WINDOW..=MAX_PAIRING_WINDOW).contains(&length) {
        return Ok(length);
    }
    Err(ApiError::Invalid(format!(
        "a pairing window must last between 1s and 1d; `{text}` is outside this range"
    )))
}

/// Erases a secret that the provider sent during pairing.
async fn forget(
    operator: OperatorState,
    caller: Caller,
    Path(name): Path<String>,
    Body(ForgetRequest { secret }): Body<ForgetRequest>,
) -> JsonResult<SecretForgotten> {
    if !pairing_window::forget(&operator.pool, &name, secret, &caller.name).await? {
        return Err(ApiError::NotFound(
            "the source has no paired secret of this number, or it is forgotten already",
        ));
    }
    Ok(Json(SecretForgotten {
        source: name,
        secret,
    }))
}

#[cfg(test)]
mod tests {
    use super::*;
    use hookgate_api::RequestBody;

    #[test]
    fn pairing_window_has_a_default_and_rejects_invalid_lengths() {
        let length = |body: &[u8]| PairRequest::read(body).and_then(length);
        assert_eq!(length(b"").ok(), Some(DEFAULT_PAIRING_WINDOW));
        assert_eq!(
            length(br#"{"for": "90s"}"#).ok(),
            Some(Duration::from_secs(90))
        );
        for bad in [
            r#"{"for": "0s"}"#,
            r#"{"for": "2d"}"#,
            r#"{"for": "soon"}"#,
            r#"{"until": "1h"}"#,
            "1h",
        ] {
            assert!(length(bad.as_bytes()).is_err(), "{bad}");
        }
    }
}
