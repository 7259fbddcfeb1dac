//! How long the slices of Stead's control plane take, according to its metrics.

use anyhow::Result;
use http::Method;

use crate::client::Target;

/// The number of slices so far that took at most so many seconds. Empty for other servers, and for users who may not
/// read metrics.
pub struct Slices(Vec<(f64, f64)>);

impl Slices {
    pub async fn of(target: &Target) -> Result<Slices> {
        let metrics = target.connect().await?.call(Method::GET, "/metrics", "", "").await.unwrap_or_default();
        Ok(Slices::parse(&String::from_utf8_lossy(&metrics)))
    }

    fn parse(metrics: &str) -> Slices {
        let bucket = |line: &str| {
            let (_, rest) = line.strip_prefix("stead_plane_slice_duration_seconds_bucket")?.split_once("le=\"")?;
            let (bound, count) = rest.split_once("\"} ")?;
            bound.parse().ok().zip(count.parse().ok())
        };
        Slices(metrics.lines().filter_map(bucket).collect())
    }

    /// The milliseconds that this share of the slices since an earlier count did not exceed.
    fn bound(&self, earlier: &Slices, share: f64) -> Option<f64> {
        let mut buckets = self.0.iter().zip(&earlier.0).map(|((bound, now), (_, before))| (bound * 1e3, now - before));
        let (_, all) = buckets.clone().next_back()?;
        buckets.find(|(_, count)| *count >= all * share).map(|(bound, _)| bound)
    }

    pub fn report_since(&self, earlier: &Slices) {
        if let [Some(p50), Some(p99)] = [0.5, 0.99].map(|share| self.bound(earlier, share)) {
            println!("{:<34} {:>12} {p50:>10.2} {p99:>10.2}", "slices meanwhile, at most", "-");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_slices_between_two_counts_are_reported() {
        let line = |(bound, count)| format!("stead_plane_slice_duration_seconds_bucket{{le=\"{bound}\"}} {count}\n");
        let [earlier, later] = [[900, 900, 900], [910, 960, 1000]].map(|counts| {
            Slices::parse(&String::from_iter(["0.001", "0.002", "+Inf"].into_iter().zip(counts).map(line)))
        });
        assert_eq!([0.5, 0.99].map(|share| later.bound(&earlier, share)), [Some(2.0), Some(f64::INFINITY)]);
        assert_eq!(Slices::parse("up 1").bound(&Slices::parse(""), 0.5), None);
    }
}
