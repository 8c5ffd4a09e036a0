//! Mollie's signed webhooks with the simple payload, and an API that has the paid payment `tr_1`:
//! <https://docs.mollie.com/reference/webhooks-new>, <https://docs.mollie.com/reference/get-payment>.

use hookgate_providers::Headers;
use serde_json::json;

use super::{ApiRequest, Event, Fake, FakeServer, Reply, SOURCE, World};

#[derive(Debug, Default)]
pub struct Mollie {
    /// Redirects every request to this URL.
    pub redirect_to: Option<String>,
}

impl FakeServer<Mollie> {
    /// The source [`SOURCE`] with this path in `object_url`. More options of `api` can follow.
    pub fn api_source_toml(&self, path: &str) -> String {
        format!(
            "[source.{SOURCE}]\nprovider = 'mollie'\nsecrets = ['{}']\n\
             [source.{SOURCE}.api]\nobject_url = '{}{path}'\ntoken = '{}'\n",
            Mollie::SECRET,
            self.api_url(),
            Mollie::TOKEN,
        )
    }
}

impl Fake for Mollie {
    const PROVIDER: &'static str = "mollie";
    const SECRET: &'static str = "secret_of_the_fake_mollie_webhook";
    const TOKEN: &'static str = "test_key_of_the_fake_mollie_profile";
    const TYPES: [&'static str; 2] = ["payment.paid", "payment.failed"];
    const RESENDS: bool = false;
    const FETCHES: bool = false;

    fn id(&self, number: usize) -> String {
        format!("event_{number}")
    }

    fn webhook(&self, _: &World, event: &Event) -> (Headers, Vec<u8>) {
        let mut headers = Headers::new();
        headers.push("content-type", "application/json");
        let body = json!({
            "resource": "event", "id": event.id, "type": event.event_type,
            "entityId": event.object, "createdAt": event.at.to_rfc3339(),
        });
        (headers, body.to_string().into())
    }

    fn answer(&mut self, world: &mut World, asked: &ApiRequest) -> Reply {
        if let Some(url) = &self.redirect_to {
            return self.error(307).header("location", url);
        }
        if asked.bearer() != Some(world.token.as_str()) {
            return self.error(401);
        }
        if asked.path != "/v2/payments/tr_1" {
            return self.error(404);
        }
        Reply::ok(&json!({
            "resource": "payment", "id": "tr_1", "status": "paid",
            "amount": { "currency": "EUR", "value": "10.00" },
        }))
    }

    fn error(&self, status: u16) -> Reply {
        Reply::json(
            status,
            &json!({ "status": status, "detail": "The request failed." }),
        )
    }
}
