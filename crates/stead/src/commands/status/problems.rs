//! The problems in `stead status`, and the outcome of its `--check`.

use stead_client::routes::problems::Problem;
use stead_json::Value;

/// The route of the status with its problems, which the commands that only poll it do without.
pub(crate) const STATUS: &str = "/-/status?problems";

/// A server that waits for its quorum, or runs an earlier release, only tells its trouble.
pub(crate) fn of_status(status: &Value) -> Vec<Problem> {
    stead_json::from_value(status["problems"].clone()).unwrap_or_else(|_| {
        Vec::from_iter(status["trouble"].as_str().map(|why| Problem::new("CannotWrite", "this machine", why)))
    })
}

/// The outcome of `stead status --check`.
pub(crate) fn check(count: usize) -> anyhow::Result<()> {
    match count {
        0 => Ok(()),
        1 => anyhow::bail!("1 problem needs attention"),
        _ => anyhow::bail!("{count} problems need attention"),
    }
}
