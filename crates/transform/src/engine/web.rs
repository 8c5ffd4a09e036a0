//! Rust functions for parsing URLs and decoding text, on which `js/url.js` and `js/encoding.js` build the web APIs that
//! QuickJS lacks. `js/host.d.ts` has their types.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use encoding_rs::Encoding;
use rquickjs::{Ctx, Function, Object, TypedArray};
use url::{Url, quirks};

pub(super) fn register<'js>(host: &Object<'js>) -> rquickjs::Result<()> {
    let ctx = || host.ctx().clone();
    let encode = |ctx: Ctx<'js>, text: String| TypedArray::<u8>::new_copy(ctx, text);
    let name =
        |label: String| Encoding::for_label_no_replacement(label.as_bytes()).map(Encoding::name);
    let parse_query = |query: String| -> Vec<Vec<String>> {
        form_urlencoded::parse(query.as_bytes())
            .into_owned()
            .map(|(name, value)| vec![name, value])
            .collect()
    };
    let escape =
        |text: String| form_urlencoded::byte_serialize(text.as_bytes()).collect::<String>();
    host.set("encode", Function::new(ctx(), encode)?)?;
    host.set("decode", Function::new(ctx(), decode)?)?;
    host.set("encodingName", Function::new(ctx(), name)?)?;
    host.set("parseQuery", Function::new(ctx(), parse_query)?)?;
    host.set("escapeQuery", Function::new(ctx(), escape)?)?;
    host.set("parseUrl", Function::new(ctx(), parse_url)?)?;
    host.set("changeUrl", Function::new(ctx(), change_url)?)
}

fn decode(
    base64: String,
    label: String,
    is_fatal: bool,
    keeps_mark: bool,
    is_last: bool,
) -> Option<String> {
    let (bytes, encoding) = (
        STANDARD.decode(base64).ok()?,
        Encoding::for_label(label.as_bytes())?,
    );
    let mut decoder = if keeps_mark {
        encoding.new_decoder_without_bom_handling()
    } else {
        encoding.new_decoder_with_bom_removal()
    };
    let mut text = String::with_capacity(decoder.max_utf8_buffer_length(bytes.len())?);
    let (_, _, is_damaged) = decoder.decode_to_string(&bytes, &mut text, is_last);
    (!(is_fatal && is_damaged)).then_some(text)
}

fn parse_url(text: String, base: Option<String>) -> Option<String> {
    let base = base.as_deref().map(Url::parse).transpose().ok()?;
    Some(parts(
        &Url::options().base_url(base.as_ref()).parse(&text).ok()?,
    ))
}

/// A value that does not fit its part is ignored: <https://url.spec.whatwg.org/#url-class>
fn change_url(href: String, part: String, value: String) -> Option<String> {
    let url = &mut Url::parse(&href).ok()?;
    match part.as_str() {
        "protocol" => _ = quirks::set_protocol(url, &value),
        "username" => _ = quirks::set_username(url, &value),
        "password" => _ = quirks::set_password(url, &value),
        "host" => _ = quirks::set_host(url, &value),
        "hostname" => _ = quirks::set_hostname(url, &value),
        "port" => _ = quirks::set_port(url, &value),
        "pathname" => quirks::set_pathname(url, &value),
        "search" => quirks::set_search(url, &value),
        "hash" => quirks::set_hash(url, &value),
        _ => quirks::set_href(url, &value).ok()?,
    }
    Some(parts(url))
}

fn parts(url: &Url) -> String {
    let parts = serde_json::json!({
        "href": quirks::href(url),
        "origin": quirks::origin(url),
        "protocol": quirks::protocol(url),
        "username": quirks::username(url),
        "password": quirks::password(url),
        "host": quirks::host(url),
        "hostname": quirks::hostname(url),
        "port": quirks::port(url),
        "pathname": quirks::pathname(url),
        "search": quirks::search(url),
        "hash": quirks::hash(url),
    });
    parts.to_string()
}
