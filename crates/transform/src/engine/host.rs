//! The Rust functions that JavaScript can call. They give access to the current event and nothing else.
//! `js/host.d.ts` has their types.

use std::cell::RefCell;
use std::rc::Rc;

use chrono::SecondsFormat;
use http::HeaderMap;
use rquickjs::convert::List;
use rquickjs::{Array, Ctx, Function, Object, TypedArray};
use serde_json::{Value, json};
use sha2::{Digest, Sha256};

use super::failure::one_line;
use super::{modules, web};
use crate::Input;
use crate::body::form::{self, Form};
use crate::body::{MULTIPART, json};

const MAX_LOG_LINES: usize = 100;
const MAX_LOG_LINE_LENGTH: usize = 4000;

/// The event that is being transformed, and what its run has done so far.
#[derive(Default)]
pub(super) struct Current {
    pub(super) input: Option<Rc<Input>>,
    /// How many random numbers were drawn.
    pub(super) drawn: u64,
    /// The lines that the script has logged, or `None` if the caller does not collect them.
    pub(super) lines: Option<Vec<String>>,
}

#[derive(Clone, Default)]
pub(super) struct Host(pub(super) Rc<RefCell<Current>>);

impl Host {
    pub(super) fn functions<'js>(&self, ctx: &Ctx<'js>) -> rquickjs::Result<Object<'js>> {
        let object = Object::new(ctx.clone())?;
        macro_rules! register {
            ($name:literal, $host:ident, $function:expr) => {
                let $host = self.clone();
                object.set($name, Function::new(ctx.clone(), $function)?)?;
            };
        }

        let string = rquickjs::String::from_str;
        register!("text", host, move |ctx: Ctx<'js>| string(
            ctx,
            &host.input().text().text
        ));
        register!("bytes", host, move |ctx: Ctx<'js>| {
            TypedArray::<u8>::new_copy(ctx, &host.input().body)
        });
        register!("document", host, move |ctx: Ctx<'js>| string(
            ctx,
            &host.input().json().0.text
        ));
        register!("parsePlain", host, move |ctx: Ctx<'js>| {
            let input = host.input();
            let document = input.json().0.text;
            let is_plain =
                !json::has_odd_number(document.as_bytes()) && !document.as_bytes().contains(&0);
            is_plain
                .then(|| ctx.json_parse(document.into_owned()))
                .transpose()
        });
        register!("headers", host, move || {
            let headers = &host.input().headers;
            headers
                .keys()
                .map(|name| json!([name.as_str(), header(headers, name)]))
                .collect::<Value>()
                .to_string()
        });
        register!("fields", host, move |ctx: Ctx<'js>, part: String| {
            let input = host.input();
            let form = if part == "query" {
                Some(input.query_form())
            } else {
                input.form()
            };
            form.map(|form| fields(&ctx, &form)).transpose()
        });
        register!("contentType", host, move || host
            .input()
            .content_type
            .clone());
        register!("isDeclaredJson", host, move || host
            .input()
            .media_type()
            .ends_with("json")
            && host.input().document.is_none());
        register!("isMultipart", host, move || host.input().media_type()
            == MULTIPART);
        register!("now", host, move || host.input().now.timestamp_millis()
            as f64);
        register!("random", host, move || host.random());
        register!("isLogging", host, move || host
            .0
            .borrow()
            .lines
            .as_ref()
            .is_some_and(|it| it.len() <= MAX_LOG_LINES));
        register!("log", host, move |line: String| host.log(&line));
        let has_odd_number = |text: rquickjs::String<'js>| {
            text.to_cstring()
                .map(|it| json::has_odd_number(it.as_bytes()))
                .map_err(|_| rquickjs::Error::Exception)
        };
        object.set("hasOddNumber", Function::new(ctx.clone(), has_odd_number)?)?;
        object.set(
            "load",
            Function::new(ctx.clone(), |ctx: Ctx<'js>, name: String| {
                modules::load(&ctx, &name)
            })?,
        )?;
        web::register(&object)?;
        Ok(object)
    }

    /// While the script is compiled, this is an empty event.
    fn input(&self) -> Rc<Input> {
        self.0.borrow().input.clone().unwrap_or_default()
    }

    /// Returns the next random number, which depends only on the event's seed and on how many numbers were drawn. The
    /// algorithm must never change, or a retry after an upgrade would send different bytes.
    fn random(&self) -> f64 {
        let seed = self.input().seed;
        let mut current = self.0.borrow_mut();
        let hash = Sha256::new()
            .chain_update(seed)
            .chain_update(current.drawn.to_be_bytes())
            .finalize();
        current.drawn += 1;
        let bits = hash[..8]
            .iter()
            .fold(0, |bits, byte| bits << 8 | u64::from(*byte));

        // An `f64` has 53 bits of precision. Divide the top 53 bits by 2^53 to get a number from 0 up to, but not
        // including, 1.
        (bits >> 11) as f64 / (1u64 << 53) as f64
    }

    fn log(&self, line: &str) {
        let line = one_line(&self.input().env.hide(line), MAX_LOG_LINE_LENGTH);
        if let Some(lines) = &mut self.0.borrow_mut().lines {
            lines.push(if lines.len() < MAX_LOG_LINES {
                line
            } else {
                "… (further lines are left out)".to_owned()
            });
        }
    }
}

/// Returns a JSON array of two objects: the event's small fields, and the script's `env`.
pub(super) fn facts(input: &Input) -> String {
    #[derive(serde::Serialize)]
    #[serde(rename_all = "camelCase")]
    struct Facts<'i> {
        method: &'i str,
        path: Option<&'i str>,
        r#type: Option<&'i str>,
        id: Option<&'i str>,
        delivery_id: &'i str,
        key: &'i str,
        ordering_key: Option<&'i str>,
        #[serde(skip_serializing_if = "Option::is_none")]
        object: Option<serde_json::Value>,
        source: &'i str,
        tenant: Option<&'i str>,
        #[serde(skip_serializing_if = "Option::is_none")]
        metadata: Option<&'i serde_json::Value>,
        #[serde(skip_serializing_if = "std::ops::Not::not")]
        fetched: bool,
        #[serde(skip_serializing_if = "std::ops::Not::not")]
        object_fetched: bool,
        #[serde(skip_serializing_if = "std::ops::Not::not")]
        test: bool,
        #[serde(skip_serializing_if = "std::ops::Not::not")]
        ambiguous: bool,
        #[serde(skip_serializing_if = "std::ops::Not::not")]
        out_of_order: bool,
        received_at: String,
    }

    let facts = Facts {
        method: &input.method,
        path: input.path.as_deref(),
        r#type: input.event_type.as_deref(),
        id: input.id.as_deref(),
        delivery_id: &input.delivery_id,
        key: &input.key,
        ordering_key: input.ordering_key.as_deref(),
        object: input
            .object
            .as_ref()
            .map(|it| serde_json::json!({"type": it.kind, "id": it.id, "account": it.account})),
        source: &input.source,
        tenant: input.tenant.as_deref(),
        metadata: input.metadata.as_ref(),
        fetched: input.fetched,
        object_fetched: input.object_fetched,
        test: input.test,
        ambiguous: input.ambiguous,
        out_of_order: input.out_of_order,
        received_at: input
            .received_at
            .to_rfc3339_opts(SecondsFormat::Millis, true),
    };

    let env: std::collections::BTreeMap<_, _> = input
        .env
        .entries()
        .map(|(name, value, _)| (name, value))
        .collect();

    // Strings and maps with string keys always serialize.
    serde_json::to_string(&(facts, env)).unwrap_or_default()
}

/// A header as a script sees it.
pub(super) fn header(headers: &HeaderMap, name: &http::HeaderName) -> String {
    let values = headers
        .get_all(name)
        .iter()
        .map(|value| String::from_utf8_lossy(value.as_bytes()));
    values.collect::<Vec<_>>().join(", ")
}

/// The names and values of a form in their order.
fn fields<'js>(ctx: &Ctx<'js>, form: &Form<'_>) -> rquickjs::Result<Array<'js>> {
    let all = Array::new(ctx.clone())?;
    for (at, (name, value)) in form.fields().enumerate() {
        match value {
            form::Value::Text(text) => all.set(at, List((&*name, &*text)))?,
            form::Value::File {
                filename,
                content_type,
                bytes,
            } => {
                let file = Object::new(ctx.clone())?;
                file.set("filename", filename.as_deref())?;
                file.set("type", content_type.as_deref())?;
                file.set("bytes", TypedArray::<u8>::new_copy(ctx.clone(), bytes)?)?;
                all.set(at, List((&*name, file)))?;
            }
        }
    }
    Ok(all)
}
