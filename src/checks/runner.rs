//! Runs interval-based checks and applies success and failure thresholds
//! (`spec/services-and-checks.md` 4 and 5).

use super::CheckSink;
use futures::future::BoxFuture;
use std::sync::Arc;
use std::time::Duration;
use tracing::{debug, warn};
use tribune_pacing::jitter;
use tribune_types::{CheckStatus, CheckType};

/// Result of one run.
#[derive(Clone, Debug, PartialEq)]
pub struct Outcome {
    /// The status that this run observed.
    pub status: CheckStatus,
    /// The check's output.
    pub output: String,
    /// The run could not complete, so the result bypasses the thresholds.
    pub aborted: bool,
}

impl Outcome {
    /// Creates a result that is subject to the thresholds.
    pub fn new(status: CheckStatus, output: impl Into<String>) -> Outcome {
        Outcome { status, output: output.into(), aborted: false }
    }

    /// Creates a critical result that is subject to the thresholds.
    pub fn critical(output: impl Into<String>) -> Outcome {
        Self::new(CheckStatus::Critical, output)
    }
}

/// A single health probe, such as an HTTP request or a script.
pub trait Probe: Send + Sync + 'static {
    /// Runs once. Dropping the future stops the run. A result is reported as soon as `report` is
    /// called, and the interval to the next run starts when the future completes.
    fn run<'a>(&'a self, report: &'a mut (dyn FnMut(Outcome) + Send)) -> BoxFuture<'a, ()>;
}

/// A probe and its schedule.
pub struct Schedule {
    /// The probe to run.
    pub probe: Box<dyn Probe>,
    /// The thresholds applied to its results.
    pub thresholds: Thresholds,
    /// Time between the end of a run and the next one.
    pub interval: Duration,
}

impl Schedule {
    /// Runs the probe repeatedly, starting after `delay`. Never returns.
    pub async fn run(self, check_id: Arc<str>, delay: Duration, sink: Arc<dyn CheckSink>) {
        let Schedule { probe, mut thresholds, interval } = self;
        tokio::time::sleep(delay).await;
        // Randomize the first interval to desynchronize checks that started together, across agents
        // too.
        let mut wait = jitter(interval, 0.5..1.0);
        loop {
            let mut report = |outcome: Outcome| {
                if let Some(status) = thresholds.count(&check_id, &outcome) {
                    sink.update(&check_id, status, outcome.output);
                }
            };
            probe.run(&mut report).await;
            tokio::time::sleep(wait).await;
            wait = interval;
        }
    }
}

/// Counts consecutive successes and failures (`spec/services-and-checks.md` 5).
#[derive(Clone, Debug)]
pub struct Thresholds {
    success_before_passing: i64,
    failures_before_warning: i64,
    failures_before_critical: i64,
    successes: i64,
    failures: i64,
}

impl Thresholds {
    /// Initializes the counters so that the first result is always published.
    pub fn new(def: &CheckType) -> Thresholds {
        let warning = def.failures_before_warning;
        Thresholds {
            success_before_passing: def.success_before_passing,
            failures_before_warning: if warning == 0 { def.failures_before_critical } else { warning },
            failures_before_critical: def.failures_before_critical,
            successes: def.success_before_passing,
            failures: def.failures_before_critical,
        }
    }

    /// Counts a result and returns the status to publish, or `None` to leave it unchanged.
    fn count(&mut self, check_id: &str, outcome: &Outcome) -> Option<CheckStatus> {
        if outcome.aborted {
            return Some(outcome.status);
        }
        if outcome.status != CheckStatus::Critical {
            self.successes += 1;
            self.failures = 0;
            if self.successes >= self.success_before_passing {
                debug!(target: "agent", check = %check_id, status = %outcome.status, "Check status updated");
                return Some(outcome.status);
            }
            warn!(target: "agent", check = %check_id, status = %outcome.status, success_count = self.successes,
                success_threshold = self.success_before_passing, "Check passed but has not reached success threshold");
            return None;
        }
        self.failures += 1;
        self.successes = 0;
        if self.failures >= self.failures_before_critical {
            warn!(target: "agent", check = %check_id, "Check is now critical");
            return Some(CheckStatus::Critical);
        }
        if self.failures >= self.failures_before_warning {
            warn!(target: "agent", check = %check_id, "Check is now warning");
            return Some(CheckStatus::Warning);
        }
        warn!(target: "agent", check = %check_id, status = %outcome.status, failure_count = self.failures,
            warning_threshold = self.failures_before_warning, failure_threshold = self.failures_before_critical,
            "Check failed but has not reached warning/failure threshold");
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use CheckStatus::{Critical, Passing, Warning};

    /// Feeds results (`p`, `w`, `c`) and shows what was published (`-` for nothing).
    fn published(success: i64, warning: i64, critical: i64, results: &str) -> String {
        let mut thresholds = Thresholds::new(&CheckType {
            success_before_passing: success,
            failures_before_warning: warning,
            failures_before_critical: critical,
            ..CheckType::default()
        });
        let to_char = |status| match status {
            None => '-',
            Some(Passing) => 'p',
            Some(Warning) => 'w',
            Some(Critical) => 'c',
        };
        results
            .chars()
            .map(|result| {
                let status = match result {
                    'p' => Passing,
                    'w' => Warning,
                    _ => Critical,
                };
                to_char(thresholds.count("x", &Outcome::new(status, "")))
            })
            .collect()
    }

    #[test]
    fn thresholds_delay_status_changes() {
        for (success, warning, critical, results, expected) in [
            (0, 0, 0, "pcwc", "pcwc"),
            (3, 0, 0, "pcpppp", "pc--pp"),
            (0, 0, 3, "cpcccc", "cp--cc"),
            (0, 1, 3, "pcccc", "pwwcc"),
            (0, 2, 3, "pcccpc", "p-wcp-"),
            (2, 0, 0, "wcwwp", "wc-wp"),
        ] {
            assert_eq!(published(success, warning, critical, results), expected, "{success} {warning} {critical}");
        }
    }

    #[test]
    fn aborted_run_bypasses_the_thresholds() {
        let mut thresholds = Thresholds::new(&CheckType { failures_before_critical: 5, ..CheckType::default() });
        assert_eq!(thresholds.count("x", &Outcome::new(Passing, "")), Some(Passing));
        let aborted = Outcome { aborted: true, ..Outcome::critical("Timed out (1s) running check") };
        assert_eq!(thresholds.count("x", &aborted), Some(Critical));
    }
}
