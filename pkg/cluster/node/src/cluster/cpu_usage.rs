//! Measures the CPU usage of this process, relative to the CPUs that it may use.

use std::fs::read_to_string;
use std::path::Path;
use std::thread::available_parallelism;
use std::time::{Duration, Instant};

use rustix::time::{ClockId, clock_gettime};
use telemetry::Expected as _;

use crate::memory_limit::cgroup::processor_quota;

/// The file in which the chart provides the pod's CPU request, in thousandths of a CPU. The weight of the cgroup cannot
/// replace it, because container runtimes compute that in different ways.
const REQUEST_FILE: &str = "etc/spanmill/pod/cpu-request";

/// The CPU usage between two measurements.
#[derive(Debug)]
pub(super) struct CpuUsage {
    /// Number of CPUs that the process can count on.
    pub(super) cpus: f64,
    used: Duration,
    at: Instant,
}

impl CpuUsage {
    /// Starts to measure.
    pub(super) fn new(now: Instant) -> Self {
        Self {
            cpus: capacity(
                Path::new("/"),
                available_parallelism().map_or(1, usize::from) as f64,
            ),
            used: used(),
            at: now,
        }
    }

    /// Returns the usage since the last call; 1.0 means all CPUs.
    pub(super) fn since_last(&mut self, now: Instant) -> f64 {
        self.measure(used(), now)
    }

    fn measure(&mut self, used: Duration, now: Instant) -> f64 {
        let wall = now.saturating_duration_since(self.at).as_secs_f64();
        let cpu = used.saturating_sub(self.used).as_secs_f64();
        (self.used, self.at) = (used, now);
        if wall > 0.0 {
            cpu / wall / self.cpus
        } else {
            0.0
        }
    }
}

/// Returns the CPU quota of the process, or else its pod's request, or else all `cores`.
fn capacity(root: &Path, cores: f64) -> f64 {
    if let Some(quota) = processor_quota(&root.join("proc"), &root.join("sys/fs/cgroup")) {
        let quota = quota.time.div_duration_f64(quota.period);
        // The standard library has rounded `cores` down to the quota.
        return if quota < cores + 1.0 { quota } else { cores };
    }
    let text = read_to_string(root.join(REQUEST_FILE)).unwrap_or_default();
    match text.trim().parse::<u32>() {
        Ok(request @ 1..) => cores.min(f64::from(request) / 1_000.0),
        _ => cores,
    }
}

/// Returns the CPU time of all threads since the process started.
fn used() -> Duration {
    let time = clock_gettime(ClockId::ProcessCPUTime);
    Duration::try_from(time).ok().expected().unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn manifests_provide_the_request_file() {
        let manifest = include_str!("../../../../../operations/kubernetes/base/generator.yaml");
        let manifest = manifest.split_whitespace().collect::<Vec<_>>().join(" ");
        let (directory, file) = REQUEST_FILE.rsplit_once('/').unwrap();
        let source = "{containerName: spanmill, resource: requests.cpu, divisor: 1m}";
        for want in [
            format!("name: cpu-request mountPath: /{directory} "),
            format!("path: {file} resourceFieldRef: {source}"),
        ] {
            assert!(manifest.contains(&want), "{want}");
        }
    }

    #[test]
    fn capacity_is_the_quota_or_else_the_request() {
        for (quota, request, cores, want) in [
            ("max", "", 64.0, 64.0),
            ("max", "0", 64.0, 64.0),
            ("max", "250\n", 64.0, 0.25),
            ("max", "8000", 2.0, 2.0),
            ("5000", "10", 1.0, 0.05),
            ("250000", "", 2.0, 2.5),
            ("800000", "", 2.0, 2.0),
        ] {
            let root = tempfile::tempdir().unwrap();
            for (path, text) in [
                ("proc/self/cgroup", "0::/"),
                ("sys/fs/cgroup/cpu.max", &format!("{quota} 100000")),
                (REQUEST_FILE, request),
            ] {
                let path = root.path().join(path);
                std::fs::create_dir_all(path.parent().unwrap()).unwrap();
                std::fs::write(path, text).unwrap();
            }
            assert_eq!(capacity(root.path(), cores), want, "{quota}, {request}");
        }
    }

    #[test]
    fn usage_is_cpu_time_divided_by_elapsed_time_of_all_cpus() {
        let start = Instant::now();
        let mut share = CpuUsage {
            cpus: 4.0,
            used: Duration::from_secs(10),
            at: start,
        };
        let later = start + Duration::from_secs(2);
        assert_eq!(share.measure(Duration::from_secs(12), later), 0.25);
        assert_eq!(share.measure(Duration::from_secs(12), later), 0.0);
        let begun = used();
        assert!(begun > Duration::ZERO);
    }
}
