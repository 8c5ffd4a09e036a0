//! Wraps any fake, and changes its answers in ways that need no knowledge of the provider.

use std::collections::{BTreeMap, VecDeque};

use hookgate_providers::{Headers, Unsigned};
use serde_json::Value;

use crate::support::providers::{ApiRequest, Event, Fake, Reply, World};

/// Where providers put the token of the next page, if it is not in a link.
const TOKENS: [&str; 3] = ["/cursor", "/list_metadata/after", "/next_offset"];

/// An error's status, and a header.
pub(super) type Instead = (u16, Option<(&'static str, String)>);

#[derive(Default)]
pub(super) struct FaultyProvider<F> {
    fake: F,
    /// What replaces each of the next pages of events. `None` lets one pass.
    pub(super) pages: VecDeque<Option<Instead>>,
    /// Whether the next request for a resend gets 502, and has no effect.
    pub(super) fails_resend: bool,
    /// Paging tokens begin with this.
    pub(super) token_prefix: String,
    /// Fields that are left out, as JSON pointers in which `*` stands for every element.
    pub(super) omitted: &'static [&'static str],
    pub(super) nulled: &'static [&'static str],
    /// Whether every object gets a field that no description has.
    pub(super) adds_fields: bool,
}

impl<F: Fake> Fake for FaultyProvider<F> {
    const PROVIDER: &'static str = F::PROVIDER;
    const SECRET: &'static str = F::SECRET;
    const TOKEN: &'static str = F::TOKEN;
    const TYPES: [&'static str; 2] = F::TYPES;
    const RESENDS: bool = F::RESENDS;
    const FETCHES: bool = F::FETCHES;
    const API_PATH: &'static str = F::API_PATH;

    fn options(&self) -> String {
        self.fake.options()
    }

    fn variables(&self) -> BTreeMap<String, String> {
        self.fake.variables()
    }

    fn id(&self, number: usize) -> String {
        self.fake.id(number)
    }

    fn webhook(&self, world: &World, event: &Event) -> (Headers, Vec<u8>) {
        self.fake.webhook(world, event)
    }

    fn sign(&self, webhook: &Unsigned<'_>, secret: &str) -> Headers {
        self.fake.sign(webhook, secret)
    }

    fn answer(&mut self, world: &mut World, asked: &ApiRequest) -> Reply {
        let (mut plain, resends) = (asked.clone(), world.resends.len());
        plain.body = String::from_utf8_lossy(&asked.body)
            .replace(&self.token_prefix, "")
            .into();
        for (_, value) in &mut plain.query {
            *value = value.replace(&self.token_prefix, "");
        }
        let mut reply = self.fake.answer(world, &plain);
        if world.resends.len() > resends && std::mem::take(&mut self.fails_resend) {
            world.resends.truncate(resends);
            return self.error(502);
        }
        let text = String::from_utf8_lossy(&reply.body).into_owned();
        let is_page = world
            .events
            .iter()
            .filter(|event| text.contains(&format!("\"{}\"", event.id)))
            .count()
            > 1;
        if is_page && let Some((status, header)) = self.pages.pop_front().flatten() {
            return header
                .iter()
                .fold(self.error(status), |reply, (name, value)| {
                    reply.header(name, value)
                });
        }
        if let Ok(mut body) = serde_json::from_str(&text) {
            self.edit(&mut body);
            // A careless API repeats the credentials that it refuses.
            if matches!(reply.status, 401 | 403) {
                body["message"] = format!("Refused: {} {}", F::TOKEN, credential(asked)).into();
            }
            reply.body = body.to_string().into();
        }
        reply
    }

    fn error(&self, status: u16) -> Reply {
        self.fake.error(status)
    }
}

impl<F> FaultyProvider<F> {
    fn edit(&self, body: &mut Value) {
        for pointer in TOKENS {
            if let Some(Value::String(token)) = body.pointer_mut(pointer) {
                token.insert_str(0, &self.token_prefix);
            }
        }
        self.omitted
            .iter()
            .for_each(|pointer| blank(body, pointer, false));
        self.nulled
            .iter()
            .for_each(|pointer| blank(body, pointer, true));
        if self.adds_fields {
            add_fields(body);
        }
    }
}

/// The credential as it was sent, without its scheme.
pub(super) fn credential(asked: &ApiRequest) -> &str {
    let value = asked
        .header("authorization")
        .or(asked.header("private-token"))
        .expect("a credential");
    value.rsplit(' ').next().unwrap_or(value)
}

fn blank(value: &mut Value, pointer: &str, keeps_name: bool) {
    let pointer = &pointer[1..];
    match (pointer.find('/').map(|at| pointer.split_at(at)), value) {
        (Some(("*", rest)), Value::Array(all)) => all
            .iter_mut()
            .for_each(|value| blank(value, rest, keeps_name)),
        (Some((name, rest)), Value::Object(fields)) if fields.contains_key(name) => {
            blank(&mut fields[name], rest, keeps_name);
        }
        (None, Value::Object(fields)) if fields.contains_key(pointer) => {
            fields.remove(pointer);
            fields.extend(keeps_name.then(|| (pointer.to_owned(), Value::Null)));
        }
        _ => {}
    }
}

fn add_fields(value: &mut Value) {
    match value {
        Value::Array(all) => all.iter_mut().for_each(add_fields),
        Value::Object(fields) => {
            fields.values_mut().for_each(add_fields);
            fields.insert("added-later".to_owned(), "yes".into());
        }
        _ => {}
    }
}
