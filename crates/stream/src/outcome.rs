//! The result of a remote command, as sent over the error channel.
//!
//! Contract: protocol versions 4 and 5 carry a `metav1.Status` as JSON, also for success; older ones carry plain text,
//! and nothing for success.
//! Rule: behaviour row K-07. kubectl takes its exit code from the cause `ExitCode` of the reason `NonZeroExitCode`.

use stead_json::{Value, json};

/// The result of a remote command.
#[derive(Clone, Debug, PartialEq)]
pub enum Outcome {
    /// The process exited with code 0, or, for attach, the streams have ended.
    Success,
    /// The process exited with another code. By convention that is 128 + the signal's number if a signal killed it.
    Exited { code: i32, command: Vec<String> },
    /// The command could not be started. The message completes "error executing command in container: ".
    Failed { message: String },
    /// An existing `Status`.
    Status(Value),
}

impl Outcome {
    /// The result as a `Status`.
    pub fn status(&self) -> Value {
        match self {
            Outcome::Success => json!({"metadata": {}, "status": "Success"}),
            Outcome::Exited { code, command } => json!({
                "metadata": {},
                "status": "Failure",
                "message": format!(
                    "command terminated with non-zero exit code: error executing command [{}], exit code {code}",
                    command.join(" ")
                ),
                "reason": "NonZeroExitCode",
                "details": {"causes": [{"reason": "ExitCode", "message": code.to_string()}]},
            }),
            Outcome::Failed { message } => {
                let message = format!("error executing command in container: {message}");
                json!({
                    "metadata": {},
                    "status": "Failure",
                    "message": format!("Internal error occurred: {message}"),
                    "reason": "InternalError",
                    "details": {"causes": [{"message": message}]},
                    "code": 500,
                })
            }
            Outcome::Status(status) => status.clone(),
        }
    }

    /// The contents of the error channel: the `Status` as JSON, or its message for old protocol versions, unless it is
    /// a success.
    pub(crate) fn bytes(&self, status_json: bool) -> Vec<u8> {
        let status = self.status();
        if status_json {
            return status.to_string().into_bytes();
        }
        if status["status"] == "Success" {
            return Vec::new();
        }
        let message = status["message"].as_str().unwrap_or("unknown error");
        message.as_bytes().to_vec()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use expect_test::expect;

    #[test]
    fn the_exit_code_is_a_cause_of_the_status() {
        let outcome = Outcome::Exited { code: 7, command: vec!["sh".into(), "-c".into(), "exit 7".into()] };
        expect![[r#"{"metadata":{},"status":"Failure","message":"command terminated with non-zero exit code: error executing command [sh -c exit 7], exit code 7","reason":"NonZeroExitCode","details":{"causes":[{"reason":"ExitCode","message":"7"}]}}"#]]
            .assert_eq(&String::from_utf8(outcome.bytes(true)).unwrap());
        expect!["command terminated with non-zero exit code: error executing command [sh -c exit 7], exit code 7"]
            .assert_eq(&String::from_utf8(outcome.bytes(false)).unwrap());
        assert!(Outcome::Success.bytes(false).is_empty());
    }
}
