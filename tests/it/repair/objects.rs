//! Reading objects from a provider's API.

mod gateway;
mod limits;
mod stripe;
mod stripe_lists;
mod url_template;

use std::collections::BTreeMap;
use std::sync::Arc;

use hookgate_base::objects::{FetchError, ObjectReader, ObjectRef, Priority, Scope};
use hookgate_base::outbound::Resolver;
use hookgate_config::{Mode, Settings};
use hookgate_repair::objects::ObjectClients;
use hookgate_repair::scheduler::Scheduler;
use serde_json::Value;
use sqlx::PgPool;

use crate::support::providers::SOURCE;
use crate::support::scripted_server::ScriptedServer;

fn settings(toml: &str, variables: &BTreeMap<String, String>) -> Settings {
    Settings::from_toml(toml, variables, Mode::Dev).unwrap()
}

fn resolver() -> Resolver {
    Resolver::for_operator_urls(&[], None)
}

fn reader_with(toml: &str, variables: &BTreeMap<String, String>) -> ObjectClients {
    // The pool never connects, because only endpoints and stored events need the database.
    let pool = PgPool::connect_lazy("postgres://unused.invalid/unused").unwrap();
    let settings = settings(toml, variables);
    let repair = Scheduler::new(pool.clone(), &settings, &resolver());
    ObjectClients::new(pool, Arc::default(), &settings, &resolver(), &repair)
}

fn reader(toml: &str) -> ObjectClients {
    reader_with(toml, &BTreeMap::new())
}

/// A reader for a Stripe source whose API is `api`.
fn stripe_reader(api: &ScriptedServer, options: &str) -> ObjectClients {
    reader(&format!(
        "[source.{SOURCE}]\nprovider = 'stripe'\nsecrets = ['whsec_example']\n\
         [source.{SOURCE}.api]\ntoken = 'sk_test_1'\nurl = 'http://{}'\nrate = '10000/s'\n{options}",
        api.addr
    ))
}

/// All objects of a Stripe type.
async fn list_all(reader: &ObjectClients, kind: &str) -> Result<Vec<Value>, FetchError> {
    let scope = Scope::default();
    let mut objects = Vec::new();
    let mut cursor: Option<String> = None;
    loop {
        let page = reader.list(SOURCE, kind, &scope, cursor.as_deref()).await?;
        for listed in page.objects {
            objects.push(serde_json::from_str(listed.data.get()).unwrap());
        }
        cursor = page.next;
        if cursor.is_none() {
            return Ok(objects);
        }
    }
}

fn by_id(kind: &str, id: &str) -> ObjectRef {
    ObjectRef {
        kind: kind.to_owned(),
        id: id.to_owned(),
        ..ObjectRef::default()
    }
}

/// The object, or null if it was deleted.
async fn get(reader: &ObjectClients, object: &ObjectRef) -> Result<Value, FetchError> {
    let fetched = reader.get(SOURCE, object, Priority::Live).await?;
    Ok(fetched.data.map_or(Value::Null, |data| {
        serde_json::from_str(data.get()).unwrap()
    }))
}
