//! Computes the number of pods that brings the usage to the target value. Only arithmetic.

use crate::plan::usage::{PodSum, UsageSums};

/// How far the ratio of usage to target may differ from 1 without scaling.
#[derive(Clone, Copy, Debug)]
pub struct Tolerance {
    pub down: f64,
    pub up: f64,
}

impl Tolerance {
    pub fn covers(self, ratio: f64) -> bool {
        (1.0 - self.down..=1.0 + self.up).contains(&ratio)
    }
}

#[derive(Clone, Copy)]
pub enum Goal {
    /// A percentage of each pod's request.
    Utilization(i32),
    /// An average per pod, in thousandths.
    Average(i64),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Found {
    pub replicas: i32,
    /// In percent, if the target is a percentage.
    pub utilization: Option<i32>,
    pub average: i64,
}

/// # Errors
/// Why there is no recommendation.
pub fn wanted(current: i32, sums: &UsageSums, goal: Goal, tolerance: Tolerance) -> Result<Found, String> {
    let UsageSums { mut counted, unready, missing, .. } = *sums;
    if counted.pods == 0 {
        return Err("did not receive metrics for targeted pods (pods might be unready)".into());
    }
    let (ratio, utilization, average) = goal.ratio(counted)?;
    let found = |replicas: i32| Found { replicas, utilization, average };
    let joins = unready.pods > 0 && ratio > 1.0;
    if !joins && missing.pods == 0 {
        let replicas = if tolerance.covers(ratio) { current } else { times(ratio, counted.pods) };
        return Ok(found(replicas));
    }
    // Pods with unknown usage are assumed to use the amount that reduces the change.
    if ratio < 1.0 {
        counted.add(missing);
    } else if ratio > 1.0 {
        counted.add(PodSum { used: 0, ..missing });
    }
    if joins {
        counted.add(unready);
    }
    let (again, _, _) = goal.ratio(counted)?;
    let turns = (ratio < 1.0 && again > 1.0) || (ratio > 1.0 && again < 1.0);
    if turns || tolerance.covers(again) {
        return Ok(found(current));
    }
    let replicas = times(again, counted.pods);
    let turns = (again < 1.0 && replicas > current) || (again > 1.0 && replicas < current);
    Ok(found(if turns { current } else { replicas }))
}

pub fn times(ratio: f64, pods: usize) -> i32 {
    // The cast saturates.
    (ratio * pods as f64).ceil() as i32
}

impl Goal {
    /// The ratio of usage to target, the percentage of the requests, and the average per pod.
    fn ratio(self, sum: PodSum) -> Result<(f64, Option<i32>, i64), String> {
        let average = i64::try_from(sum.used / sum.pods.max(1) as i128).unwrap_or(i64::MAX);
        match self {
            Goal::Average(wanted) => Ok((average as f64 / wanted.max(1) as f64, None, average)),
            Goal::Utilization(_) if sum.requested == 0 => Err("no metrics returned matched known pods".into()),
            Goal::Utilization(percent) => {
                let utilization = i32::try_from(sum.used * 100 / sum.requested).unwrap_or(i32::MAX);
                Ok((f64::from(utilization) / f64::from(percent.max(1)), Some(utilization), average))
            }
        }
    }

    /// The usage of a pod at full load.
    pub fn full(self, requested: i64) -> i64 {
        match self {
            Goal::Average(wanted) => wanted,
            Goal::Utilization(percent) => {
                i64::try_from(i128::from(requested) * i128::from(percent.max(100)) / 100).unwrap_or(i64::MAX)
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TOLERANCE: Tolerance = Tolerance { down: 0.1, up: 0.1 };

    /// Pods that request 1000 each: usages, and the numbers of unready pods and of those with unknown usage.
    fn sums(goal: Goal, used: &[i64], unready: usize, missing: usize) -> UsageSums {
        let sum = |used: &[i64]| PodSum {
            pods: used.len(),
            used: used.iter().sum::<i64>().into(),
            requested: 1000 * used.len() as i128,
        };
        let (unready, missing) = (sum(&vec![0; unready]), sum(&vec![goal.full(1000); missing]));
        UsageSums { counted: sum(used), unready, missing, ..UsageSums::default() }
    }

    fn of_share(current: i32, percent: i32, used: &[i64], unready: usize, missing: usize) -> (i32, Option<i32>, i64) {
        let goal = Goal::Utilization(percent);
        let found = wanted(current, &sums(goal, used, unready, missing), goal, TOLERANCE).expect("a count");
        (found.replicas, found.utilization, found.average)
    }

    #[test]
    fn the_number_of_pods_follows_the_ratio_of_usage_to_target() {
        assert_eq!(of_share(3, 30, &[300, 500, 700], 0, 0), (5, Some(50), 500));
        assert_eq!(of_share(5, 50, &[100, 300, 500, 250, 250], 0, 0), (3, Some(28), 280));
        assert_eq!(of_share(3, 100, &[1010, 1030, 1020], 0, 0), (3, Some(102), 1020), "within a tenth");
        assert_eq!(of_share(3, 100, &[890, 890, 890], 0, 0), (3, Some(89), 890), "0.89 of three is still three");
    }

    #[test]
    fn unready_pods_reduce_a_scale_up() {
        assert_eq!(of_share(3, 30, &[500, 700], 1, 0), (4, Some(60), 600));
        assert_eq!(of_share(3, 30, &[400], 2, 0), (3, Some(40), 400), "it would turn around");
        assert_eq!(of_share(3, 60, &[100, 100], 1, 0), (1, Some(10), 100), "it counts for nothing on the way down");
    }

    #[test]
    fn pods_with_unknown_usage_reduce_the_change() {
        assert_eq!(of_share(4, 100, &[100, 100, 100], 0, 1), (2, Some(10), 100));
        assert_eq!(of_share(3, 50, &[1000], 0, 2), (3, Some(100), 1000), "nothing, on the way up");
        assert_eq!(of_share(5, 200, &[100, 100, 100, 100], 0, 1), (2, Some(10), 100), "a goal above what is requested");
        assert_eq!(of_share(2, 100, &[1000], 0, 1), (2, Some(100), 1000), "right as it is");
    }

    #[test]
    fn an_average_needs_no_requests() {
        let find = |current, used: &[i64], missing| {
            let goal = Goal::Average(15_000);
            let found = wanted(current, &sums(goal, used, 0, missing), goal, TOLERANCE).expect("a count");
            (found.replicas, found.utilization, found.average)
        };
        assert_eq!(find(3, &[20_000, 10_000, 30_000], 0), (4, None, 20_000));
        assert_eq!(find(3, &[15_000, 15_100], 0), (3, None, 15_050));
        assert_eq!(find(3, &[5_000, 5_000], 1), (2, None, 5_000));
    }

    #[test]
    fn there_is_no_recommendation_without_pods_that_count() {
        let goal = Goal::Utilization(50);
        let why = wanted(2, &sums(goal, &[], 2, 0), goal, TOLERANCE).expect_err("nothing is known");
        assert_eq!(why, "did not receive metrics for targeted pods (pods might be unready)");
        let sums = UsageSums { counted: PodSum { pods: 1, used: 1, requested: 0 }, ..UsageSums::default() };
        let why = wanted(1, &sums, goal, TOLERANCE).expect_err("no requests");
        assert_eq!(why, "no metrics returned matched known pods");
    }

    #[test]
    fn scaling_up_and_down_have_separate_tolerances() {
        let replicas = |used: i64, down: f64, up: f64| {
            let goal = Goal::Average(100);
            wanted(10, &sums(goal, &[used; 10], 0, 0), goal, Tolerance { down, up }).expect("a count").replicas
        };
        assert_eq!((replicas(105, 0.1, 0.0), replicas(105, 0.1, 0.1)), (11, 10));
        assert_eq!((replicas(80, 0.3, 0.1), replicas(80, 0.1, 0.3)), (10, 8));
    }
}
