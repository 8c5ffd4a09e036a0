//! Lists the headers in which proxies, tunnels and platforms describe a request's way to hookgate.
//!
//! They are wrong for the way from hookgate to a destination, which would believe them. The name alone decides, because
//! a tunnel is seldom listed in `server.trusted_proxies`, and a sender must not write them for the destination either.
//!
//! A vendor's whole prefix is listed only if its webhooks don't use it: `tailscale-webhook-signature` and
//! `x-goog-channel-token` are a sender's. `x-request-id` and `traceparent` are missing because senders set them too.

use hookgate_providers::Provider;

use super::pattern::matches;

#[rustfmt::skip]
const PROXY_HEADERS: &[&str] = &[
    // RFC 7239, RFC 9110 section 7.6.3, RFC 8586, and their customary forms.
    "forwarded", "via", "cdn-loop", "x-forwarded", "x-forwarded-*", "x-real-ip", "x-client-ip", "client-ip",
    "x-original-forwarded-*", "x-original-uri", "x-rewrite-url", "x-scheme",
    // <https://developers.cloudflare.com/fundamentals/reference/http-headers/>
    "cf-*", "true-client-ip",
    // <https://fly.io/docs/networking/request-headers/>
    "fly-*",
    // <https://devcenter.heroku.com/articles/http-routing#heroku-headers>
    "x-request-start",
    // <https://www.envoyproxy.io/docs/envoy/latest/configuration/http/http_conn_man/headers>
    "x-envoy-*",
    // <https://learn.microsoft.com/en-us/azure/frontdoor/front-door-http-headers-protocol>
    "x-azure-clientip", "x-azure-socketip", "x-azure-ref", "x-azure-requestchain", "x-azure-fdid", "x-fd-*",
    // <https://docs.cloud.google.com/iap/docs/signed-headers-howto>
    "x-goog-iap-*", "x-goog-authenticated-user-*",
    // <https://tailscale.dev/blog/id-headers-tailscale-serve-flask>
    "tailscale-user-*", "tailscale-headers-info", "tailscale-funnel-request",
    // The rest is second-hand. Azure's Application Gateway and App Service:
    "x-appgw-trace-id", "x-original-host", "x-original-url", "x-arr-*", "x-waws-unencoded-url", "x-client-port",
    "x-site-deployment-id", "disguised-host", "was-default-hostname",
    // The load balancers of AWS and Google, and CloudFront:
    "x-amzn-trace-id", "x-amzn-mtls-*", "x-amzn-tls-*", "x-amzn-oidc-*", "x-cloud-trace-context", "x-amz-cf-id",
    "cloudfront-*",
    // ngrok, Railway, Render, DigitalOcean and Fastly:
    "ngrok-*", "x-railway-*", "rndr-id", "render-proxy-ttl", "do-connecting-ip", "fastly-client-ip", "fastly-ff",
];

/// Cloudflare's own notifications carry their secret in `cf-webhook-auth`.
const SENDER_HEADERS: &str = "cf-webhook-*";

/// Whether a proxy wrote the header `name` (in lower case). A header that belongs to the provider's signature is the
/// sender's, whatever its name. `lines` are all headers of the request.
pub fn is_proxy_header<'h>(
    name: &str,
    provider: &Provider,
    lines: impl Iterator<Item = (&'h str, &'h [u8])>,
) -> bool {
    PROXY_HEADERS.iter().any(|pattern| matches(pattern, name))
        && !matches(SENDER_HEADERS, name)
        && !provider.signature_needs(name, lines)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn is_dropped(name: &str, provider: &str, lines: &[(&str, &str)]) -> bool {
        let provider = hookgate_providers::find(provider).expect("a provider");
        is_proxy_header(
            name,
            provider,
            lines.iter().map(|(name, value)| (*name, value.as_bytes())),
        )
    }

    #[test]
    fn proxy_headers_are_dropped_but_the_same_vendors_webhook_headers_are_kept() {
        for name in [
            "via",
            "x-forwarded-host",
            "x_forwarded_for",
            "cf-connecting-ip",
            "tailscale-user-login",
        ] {
            assert!(is_dropped(name, "stripe", &[]), "{name}");
        }
        for name in [
            "cf-webhook-auth",
            "tailscale-webhook-signature",
            "x-goog-channel-token",
            "x-request-id",
            "viaduct",
        ] {
            assert!(!is_dropped(name, "stripe", &[]), "{name}");
        }
    }

    #[test]
    fn proxy_header_is_kept_if_the_request_lists_it_as_signed() {
        for (provider, line) in [
            (
                "contentful",
                (
                    "x-contentful-signed-headers",
                    "x-contentful-timestamp, CF-Space",
                ),
            ),
            (
                "coinbase-cdp",
                ("x-hook0-signature", "t=1,h=content-type cf-space,v1=ab"),
            ),
        ] {
            assert!(!is_dropped("cf-space", provider, &[line]), "{provider}");
            assert!(is_dropped("cf-ray", provider, &[line]), "{provider}");
        }
    }
}
