//! Calls to admission and conversion webhooks, as values: the API server returns the call, the process around
//! it performs it and passes the response back.
//!
//! Deciding a request is a function of the snapshot, the request and the webhook responses so far. If a
//! response is missing, the decision stops without having stored anything, and the request is decided again
//! from the start with the response. Responses are found by comparing the whole call, not a hash of it, so that
//! nobody can craft a call that matches another one's response.

use bytes::Bytes;
use jiff::Timestamp;

/// The address of a webhook.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum WebhookEndpoint {
    Url(String),
    Service {
        namespace: String,
        name: String,
        port: u16,
        /// Starts with a slash, or is empty.
        path: String,
    },
}

impl WebhookEndpoint {
    /// The URL as error messages show it.
    pub fn url(&self) -> String {
        match self {
            WebhookEndpoint::Url(url) => {
                let place = url.split_once("://").map_or(url.as_str(), |(_, place)| place);
                let slash = if place.contains('/') { "" } else { "/" };
                format!("{url}{slash}")
            }
            WebhookEndpoint::Service { namespace, name, port, path } => {
                let slash = if path.is_empty() { "/" } else { "" };
                format!("https://{name}.{namespace}.svc:{port}{path}{slash}")
            }
        }
    }
}

/// An AdmissionReview or ConversionReview to send to a webhook.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ReviewRequest {
    /// The webhook configuration and the webhook's name.
    pub asked: String,
    pub endpoint: WebhookEndpoint,
    /// CA certificates in PEM; empty for the machine's trusted ones.
    pub ca_bundle: Vec<u8>,
    pub seconds: u32,
    /// `admission.k8s.io/v1` with the kind `AdmissionReview`, for example.
    pub api_version: &'static str,
    pub kind: &'static str,
    /// The review's `request` as a JSON object, without the uid.
    pub request: Bytes,
}

impl ReviewRequest {
    /// The URL with the `timeout` parameter, which tells the webhook how much time it has.
    pub fn url(&self) -> String {
        let url = self.endpoint.url();
        let mark = if url.contains('?') { '&' } else { '?' };
        format!("{url}{mark}timeout={}s", self.seconds)
    }

    /// The review with this uid, which the response must repeat.
    pub fn body(&self, uid: &str) -> Bytes {
        let head = format!(
            "{{\"kind\":\"{}\",\"apiVersion\":\"{}\",\"request\":{{\"uid\":\"{uid}\",",
            self.kind, self.api_version
        );
        let mut body = Vec::with_capacity(head.len() + self.request.len() + 1);
        body.extend_from_slice(head.as_bytes());
        body.extend_from_slice(self.request.get(1..).unwrap_or_default());
        body.push(b'}');
        body.into()
    }
}

/// A webhook's response, or why the call failed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ReviewResponse {
    /// The uid that the review was sent with.
    pub uid: String,
    pub said: Result<HttpResponse, String>,
}

/// An HTTP response.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HttpResponse {
    pub code: u16,
    pub body: Bytes,
}

/// What the repeated decisions of one request have in common: the webhook responses so far, and the time and
/// the seed, so that every decision makes the same calls.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Replay {
    /// The time of the first decision, used for all timestamps that the request writes.
    pub began: Timestamp,
    /// The seed of generated names and uids.
    pub seed: u64,
    /// The number of decisions so far.
    pub rounds: u32,
    pub answers: Vec<(ReviewRequest, ReviewResponse)>,
    /// Skips all webhooks: for objects without which the cluster cannot start.
    pub asks_nobody: bool,
}

impl Replay {
    pub fn begin(began: Timestamp, seed: u64) -> Replay {
        Replay { began, seed, rounds: 0, answers: Vec::new(), asks_nobody: false }
    }

    /// For requests that skip all webhooks.
    pub fn unasked() -> Replay {
        Replay { asks_nobody: true, ..Replay::begin(Timestamp::UNIX_EPOCH, 0) }
    }

    pub fn answer(&self, question: &ReviewRequest) -> Option<&ReviewResponse> {
        self.answers.iter().find(|(asked, _)| asked == question).map(|(_, answer)| answer)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_review_carries_its_uid_and_the_url_its_timeout() {
        let question = ReviewRequest {
            asked: "a".into(),
            endpoint: WebhookEndpoint::Service {
                namespace: "ns".into(),
                name: "hook".into(),
                port: 443,
                path: "/mutate".into(),
            },
            ca_bundle: Vec::new(),
            seconds: 10,
            api_version: "admission.k8s.io/v1",
            kind: "AdmissionReview",
            request: Bytes::from_static(br#"{"operation":"CREATE"}"#),
        };
        assert_eq!(question.url(), "https://hook.ns.svc:443/mutate?timeout=10s");
        let body = question.body("u-1");
        let review: stead_json::Value = serde_json::from_slice(&body).expect("a review is JSON");
        assert_eq!(
            review,
            stead_json::json!({"kind": "AdmissionReview", "apiVersion": "admission.k8s.io/v1",
                "request": {"uid": "u-1", "operation": "CREATE"}})
        );
    }

    #[test]
    fn a_url_without_a_path_gets_a_slash() {
        let of = |url: &str| WebhookEndpoint::Url(url.into()).url();
        assert_eq!(of("https://127.0.0.1:8443"), "https://127.0.0.1:8443/");
        assert_eq!(of("https://hook.example/"), "https://hook.example/");
        assert_eq!(of("https://hook.example/mutate"), "https://hook.example/mutate");
    }
}
