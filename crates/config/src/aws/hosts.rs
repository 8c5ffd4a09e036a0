//! Reads what AWS's addresses tell: <https://docs.aws.amazon.com/general/latest/gr/rande.html>.

use reqwest::Url;

use super::host;

const DOMAINS: [&str; 4] = [".amazonaws.com", ".amazonaws.com.cn", ".api.aws", ".on.aws"];

/// The name beside the region in a host, and the service that requests to it are signed for.
const SERVICES: [(&str, &str); 14] = [
    ("aoss", "aoss"),
    ("appsync-api", "appsync"),
    ("es", "es"),
    ("events", "events"),
    ("execute-api", "execute-api"),
    ("firehose", "firehose"),
    ("kinesis", "kinesis"),
    ("lambda", "lambda"),
    ("lambda-url", "lambda"),
    ("queue", "sqs"),
    ("s3", "s3"),
    ("sns", "sns"),
    ("sqs", "sqs"),
    ("states", "states"),
];

/// The service and the region that the host of `url` names.
pub(crate) fn service_and_region(url: &Url) -> (Option<&'static str>, Option<&str>) {
    let host = url.host_str().unwrap_or_default().trim_end_matches('.');
    let Some(rest) = DOMAINS.iter().find_map(|domain| host.strip_suffix(domain)) else {
        return (None, None);
    };
    // From the end, because the first names are the customer's choice.
    let labels: Vec<&str> = rest.rsplit('.').collect();
    let service = labels
        .iter()
        .find(|label| !is_region(label) && !matches!(**label, "vpce" | "dualstack"));
    let service = service.and_then(|label| {
        SERVICES
            .iter()
            .find(|(name, _)| *name == label.trim_end_matches("-fips"))
    });
    (
        service.map(|(_, service)| *service),
        labels.into_iter().take(2).find(|label| is_region(label)),
    )
}

/// Whether this looks like `eu-west-1` or `us-gov-east-1`.
fn is_region(label: &str) -> bool {
    let Some((words, number)) = label.rsplit_once('-') else {
        return false;
    };
    let is_words = words.find('-') == Some(2)
        && words
            .bytes()
            .all(|byte| byte.is_ascii_lowercase() || byte == b'-');
    is_words && number.parse::<u8>().is_ok()
}

/// The `sqs://` address of a queue that is written as AWS shows it: as its ARN, or as its https URL.
pub(crate) fn queue_address(text: &str) -> Option<String> {
    if let ["arn", _, "sqs", region, account, name] = text.trim().split(':').collect::<Vec<_>>()[..]
    {
        return Some(format!("sqs://{}/{account}/{name}", host("sqs", region)));
    }
    let url = Url::parse(text).ok().filter(|url| url.query().is_none())?;
    let (account, name) = url.path().trim_matches('/').split_once('/')?;
    let is_queue = service_and_region(&url).0 == Some("sqs")
        && account.parse::<u64>().is_ok()
        && !name.contains('/');
    Some(format!(
        "sqs://{}",
        url.as_str().strip_prefix("https://").filter(|_| is_queue)?
    ))
}

/// What to write instead of a URL that looks like that of a queue in an emulator, such as LocalStack. It may as well be
/// an HTTP endpoint's, and may be a secret, so it is not repeated.
pub(crate) fn emulator_advice(to: &str) -> Option<&'static str> {
    let url = Url::parse(to)
        .ok()
        .filter(|url| url.scheme() == "http" && url.query().is_none())?;
    let account = url.path().trim_matches('/').rsplit('/').nth(1)?;
    let is_account = account.len() == 12 && account.bytes().all(|byte| byte.is_ascii_digit());
    is_account
        .then_some("looks like the URL of an SQS queue: if it is one, begin it with sqs+http:// in place of http://")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_host_of_aws_names_its_service_and_region() {
        for (host, service, region) in [
            (
                "abc123.lambda-url.eu-west-1.on.aws",
                Some("lambda"),
                Some("eu-west-1"),
            ),
            (
                "abc123.execute-api.cn-north-1.amazonaws.com.cn",
                Some("execute-api"),
                Some("cn-north-1"),
            ),
            (
                "sqs-fips.us-gov-east-1.amazonaws.com",
                Some("sqs"),
                Some("us-gov-east-1"),
            ),
            (
                "vpce-1a-2b.sqs.eu-west-1.vpce.amazonaws.com",
                Some("sqs"),
                Some("eu-west-1"),
            ),
            (
                "eu-west-1.queue.amazonaws.com",
                Some("sqs"),
                Some("eu-west-1"),
            ),
            (
                "search-logs.us-east-2.es.amazonaws.com",
                Some("es"),
                Some("us-east-2"),
            ),
            (
                "sqs.s3.dualstack.eu-west-1.amazonaws.com",
                Some("s3"),
                Some("eu-west-1"),
            ),
            (
                "bedrock-runtime.us-east-1.amazonaws.com",
                None,
                Some("us-east-1"),
            ),
            ("sqs.eu-west-1.amazonaws.com.example.com", None, None),
            ("127.0.0.1", None, None),
        ] {
            let url = Url::parse(&format!("https://{host}/")).unwrap();
            assert_eq!(service_and_region(&url), (service, region), "{host}");
        }
    }
}
