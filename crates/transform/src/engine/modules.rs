//! hookgate's own JavaScript. The engine has no loader, so nothing else can be imported.

use rquickjs::{Ctx, Module, Object};

macro_rules! modules {
    ($($name:literal),*) => {
        &[$(($name, include_str!(concat!("js/", $name, ".js")))),*]
    };
}

/// Each imports only those before it.
const SHARED: &[(&str, &str)] = modules![
    "freeze",
    "runtime",
    "globals",
    "arithmetic",
    "numbers",
    "event",
    "svix",
    "result"
];
/// These import only shared ones, and are not even parsed until they are needed.
const ON_DEMAND: &[(&str, &str)] = modules![
    "main",
    "clone",
    "collation",
    "dates",
    "encoding",
    "locale",
    "url"
];

/// The exports of `js/main.js`.
pub(super) fn main<'js>(ctx: &Ctx<'js>) -> rquickjs::Result<Object<'js>> {
    for (name, text) in SHARED {
        Module::declare(ctx.clone(), format!("hookgate/{name}.js"), *text)?;
    }
    load(ctx, "main")
}

/// Runs a module, and returns its exports.
pub(super) fn load<'js>(ctx: &Ctx<'js>, name: &str) -> rquickjs::Result<Object<'js>> {
    let (_, text) = ON_DEMAND
        .iter()
        .find(|(known, _)| *known == name)
        .ok_or(rquickjs::Error::Unknown)?;
    let (module, loading) =
        Module::declare(ctx.clone(), format!("hookgate/{name}.js"), *text)?.eval()?;
    loading.finish::<()>()?;
    module.namespace()
}
