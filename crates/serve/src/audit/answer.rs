//! The last audit stages of a request: ResponseStarted and ResponseComplete.

use http::{HeaderValue, Response};
use stead_api::AuditAnnotations;
use stead_apiserver::audit::Stage;
use stead_json::json;

use super::{AUDIT_ID, RequestAudit};
use crate::bodies::Out;

impl RequestAudit {
    /// Logs the end of the request. For a streamed response, logs its start, and its end when the stream ends.
    pub fn finish(mut self, response: Response<Out>, notes: AuditAnnotations) -> Response<Out> {
        for (key, text) in notes {
            self.event["annotations"][key] = json!(text);
        }
        let code = response.status().as_u16();
        let (mut head, body) = response.into_parts();
        if let Ok(id) = HeaderValue::from_bytes(self.id.as_bytes()) {
            head.headers.insert(AUDIT_ID, id);
        }
        if self.event["responseStatus"].is_null() {
            self.event["responseStatus"] = json!({"metadata": {}, "code": code});
        }
        let body = match body {
            Out::Watch(..) | Out::Stream(_) => {
                self.write(Stage::ResponseStarted, None);
                Out::Followed(Box::new(body), Box::new(self))
            }
            whole => {
                self.end();
                whole
            }
        };
        Response::from_parts(head, body)
    }
}
