//! Describes handshakes: requests that check the endpoint and carry no event.

use hookgate_providers::handshake::{Answer, Member, Proof, When};
use hookgate_providers::{Handshake, Locate, Provider};

use super::and;
use super::locations::place;

/// Describes how hookgate recognizes a handshake, authenticates it and responds to it.
pub(super) fn describe_handshake(provider: &Provider, handshake: &Handshake) -> String {
    let at = |locate: &Locate| place(provider, locate);
    let mut request = "request".to_owned();
    let mut conditions = Vec::new();
    for when in handshake.when {
        match when {
            When::Method(method) => request = format!("{method} request"),
            When::Is(locate, value) => conditions.push(format!("{} is `{value}`", at(locate))),
            When::Present(locate) => conditions.push(format!("{} is present", at(locate))),
            When::Absent(locate) => conditions.push(format!("{} is absent", at(locate))),
            _ => conditions.push("a provider-specific condition holds".to_owned()),
        }
    }
    let conditions = match &conditions[..] {
        [] => ".".to_owned(),
        [only] => format!(" in which {only}."),
        [first, second] => format!(" in which {first} and {second}."),
        [others @ .., last] => format!(" in which {}, and {last}.", others.join(", ")),
    };
    let proof = match &handshake.proof {
        Proof::Signature => "The request is authenticated in the same way as an event".to_owned(),
        Proof::Token(locate) => {
            format!(
                "The request has a token in {}. Add that token to the source's secrets as `verify:TOKEN`",
                at(locate)
            )
        }
        Proof::Nothing => "The request needs no authentication".to_owned(),
        Proof::Offered(locate) => format!(
            "The provider sends the signing secret in {}. hookgate accepts the secret only during a \
             [pairing window](receive/sources.md#pair-with-asana-clio-or-notion), which you open with \
             `hookgate sources pair`",
            at(locate)
        ),
        _ => "The request must pass a provider-specific check".to_owned(),
    };
    format!(
        "{request}{conditions}\n  - {proof}.\n  - hookgate responds with {}.",
        reply(provider, &handshake.answer)
    )
}

fn reply(provider: &Provider, answer: &Answer) -> String {
    let at = |locate: &Locate| place(provider, locate);
    match answer {
        Answer::Empty => "status 200".to_owned(),
        Answer::Kept => "status 200. It keeps the request in the quarantine, where you can read it".to_owned(),
        Answer::Status(status) => format!("status {status}"),
        Answer::NoContent(content_type) => format!("status 204 and the content type `{content_type}`"),
        Answer::Json(key, locate) => format!("a JSON object{}", member(provider, &(key, Member::Echo(*locate)))),
        Answer::Object(members) => {
            format!("a JSON object{}", members.iter().map(|each| member(provider, each)).collect::<String>())
        }
        Answer::Text(locate) => format!("the value of {}, as plain text", at(locate)),
        Answer::NamedMac(locate) => format!("the name of the signing key, followed by the HMAC of {}", at(locate)),
        Answer::Hashed(key, locate) => format!(
            "a JSON object. The response's field `{key}` holds the SHA-256 hash of three values: {}, your verification \
             token and the endpoint's URL. Add that token to the source's secrets as `verify:TOKEN`",
            at(locate)
        ),
        Answer::Visit(locate, _) => format!("status 200. It also fetches the confirmation URL given in {}", at(locate)),
        Answer::AllowOrigin => {
            "headers that allow the sender to post events. To allow a sender, add its origin to the source's \
             secrets as `verify:ORIGIN`. To allow all senders, add `verify:*`"
                .to_owned()
        }
        Answer::Fixed(_, body) => format!("the body `{body}`"),
        Answer::Header(name) => format!("a copy of the request's `{name}` header"),
        Answer::Headers(headers) => {
            let headers: Vec<_> = headers.iter().map(|(name, value)| format!("`{name}: {value}`")).collect();
            format!("the headers {}", and(&headers))
        }
        _ => "the reply that the provider expects".to_owned(),
    }
}

/// Describes one field of a JSON response. The text starts with the full stop that ends the previous sentence.
fn member(provider: &Provider, (key, member): &(&str, Member)) -> String {
    let value = match member {
        Member::Echo(locate) => format!(
            "the value that the request has in {}",
            place(provider, locate)
        ),
        Member::Mac(_, _, locate) => {
            format!(
                "the HMAC of the value that the request has in {}",
                place(provider, locate)
            )
        }
        _ => "the value that the provider expects".to_owned(),
    };
    format!(". The response's field `{key}` holds {value}")
}
