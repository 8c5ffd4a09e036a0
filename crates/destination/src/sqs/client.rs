//! Calls `SendMessage` in SQS's JSON protocol, with the client of HTTP forwards:
//! <https://docs.aws.amazon.com/AWSSimpleQueueService/latest/SQSDeveloperGuide/sqs-making-api-requests-json.html>.

use std::sync::Arc;

use async_trait::async_trait;
use bytes::Bytes;
use hookgate_config::kinds::sqs as settings;
use hookgate_config::{ForwardSettings, Permanent};
use hookgate_net::http::caller;
use hookgate_net::http::endpoint::{Endpoint, Wording, quoted, short_body};
use hookgate_net::{BoxError, Dialer, Failure};
use http::header::{CONTENT_TYPE, USER_AGENT};
use http::{HeaderMap, HeaderName, HeaderValue, Method};
use reqwest::Url;

use super::request::SendMessage;
use super::response;
use crate::http::Credentials;
use crate::{Accepted, Destination, Message};

const RELAYED: &str = "without TLS, this answer may be the proxy's own, so it is not final";
const WORDING: Wording = Wording {
    secure: "sqs://",
    plain: "sqs+http://",
    ..Wording::DESTINATION
};

struct Sqs {
    forward: Arc<ForwardSettings>,
    queue_url: String,
    endpoint: Endpoint,
    credentials: Credentials,
}

pub(crate) fn open(
    forward: &Arc<ForwardSettings>,
    dialer: &Arc<Dialer>,
) -> Result<Box<dyn Destination>, BoxError> {
    let queue = Url::parse(&settings::queue_url(forward.to.as_str()))?;
    Ok(Box::new(Sqs {
        forward: Arc::clone(forward),
        endpoint: Endpoint::new(
            queue.join("/")?,
            forward.connection.clone(),
            &WORDING,
            dialer,
        )?,
        credentials: Credentials::new(forward, dialer)?,
        queue_url: queue.into(),
    }))
}

#[async_trait]
impl Destination for Sqs {
    async fn send(&self, message: Message<'_>) -> Result<Accepted, Failure> {
        let request = SendMessage::new(&self.queue_url, &message)?;
        let body = Bytes::from(
            serde_json::to_vec(&request).map_err(|error| Failure::Unsendable(error.to_string()))?,
        );
        let mut url = self.endpoint.url.to_string();
        let mut headers = HeaderMap::from_iter([
            (
                CONTENT_TYPE,
                HeaderValue::from_static("application/x-amz-json-1.0"),
            ),
            (
                HeaderName::from_static("x-amz-target"),
                HeaderValue::from_static("AmazonSQS.SendMessage"),
            ),
            (USER_AGENT, caller::USER_AGENT),
        ]);
        self.credentials
            .add(
                &Method::POST,
                &mut url,
                &mut headers,
                &body,
                message.deadline,
            )
            .await?;
        let secrets = || self.endpoint.secrets(&self.forward, &headers);
        let response = self
            .endpoint
            .request(Method::POST, &url, headers.clone(), body, secrets)
            .await?;
        let status = response.status();
        let answered = short_body(response.into_body()).await;
        if status.is_success() {
            response::confirmation(&answered, &request.message_body)?;
            return Ok(Accepted::PLAIN);
        }

        let error = response::Error::read(status, &answered);
        let said = error.description();
        let why = format!(
            "SQS answered {status}: {}",
            quoted(said.as_bytes(), &secrets())
        );
        let may_be_from_proxy = error.code.is_empty()
            && status.is_client_error()
            && self.endpoint.may_be_from_proxy(status);
        Err(match self.credentials.refused(status, &said, &headers) {
            None if may_be_from_proxy => Failure::refused(
                status.as_u16(),
                format!("{why}; {RELAYED}"),
                &Permanent::default(),
            ),
            Some(advice) => {
                Failure::refused(403, format!("{why}; {advice}"), &Permanent::default())
            }
            None => error.judge(why, request.size(), &self.forward.permanent),
        })
    }
}
