//! Reads memory and CPU limits from cgroups, and the memory use of this process.

use std::fs::{File, read_to_string};
use std::io::{self, BufRead as _, BufReader, ErrorKind};
use std::path::{Path, PathBuf};
use std::time::Duration;

use scheduler::CpuQuota;

/// Returns the available memory in bytes: the lowest limit of the process's cgroup and its parents,
/// or the machine's memory. `None` if neither can be read.
///
/// A file that fails to be read counts as the `previous` result. Otherwise a process that has run out of file
/// descriptors would lose its limit.
///
/// `proc` and `cgroup` are the mount points of these file systems. See `memory.max` in
/// <https://docs.kernel.org/admin-guide/cgroup-v2.html> and `memory.limit_in_bytes` in
/// <https://docs.kernel.org/admin-guide/cgroup-v1/memory.html>.
pub(super) fn available_memory(proc: &Path, cgroup: &Path, previous: Option<u64>) -> Option<u64> {
    let mut limits = vec![read_size(&proc.join("meminfo"), "MemTotal:")];
    match groups(proc, cgroup, "memory") {
        Ok(groups) => {
            limits.extend(groups.iter().map(Group::memory_limit));
            // Version 1 also reports the limit of parents that a container cannot see, such as a task of Amazon ECS.
            // The kernel adds up all groups below for this file, so only the innermost one is read.
            let own = groups
                .iter()
                .find(|it| !it.is_version_2 && it.directory.is_dir());
            let statistics = own.map(|group| group.directory.join("memory.stat"));
            limits.extend(statistics.map(|file| read_size(&file, "hierarchical_memory_limit ")));
        }
        Err(error) => limits.push(Err(error)),
    }
    let or_previous = |error: io::Error| match error.kind() {
        ErrorKind::NotFound | ErrorKind::PermissionDenied => None,
        _ => previous,
    };
    limits
        .into_iter()
        .filter_map(|limit| limit.unwrap_or_else(or_previous))
        .min()
}

/// Returns the lowest CPU quota of the process's cgroup and its parents; `None` without a limit.
///
/// See `cpu.max` in <https://docs.kernel.org/admin-guide/cgroup-v2.html> and
/// <https://docs.kernel.org/scheduler/sched-bwc.html>.
pub(crate) fn processor_quota(proc: &Path, cgroup: &Path) -> Option<CpuQuota> {
    let groups = groups(proc, cgroup, "cpu").ok()?;
    let quotas = groups.into_iter().filter_map(|group| {
        let both = match group.is_version_2 {
            true => group.read("cpu.max")?,
            false => group.read("cpu.cfs_quota_us")? + " " + &group.read("cpu.cfs_period_us")?,
        };
        let (time, period) = both.split_once(' ')?;
        // "max" and -1 mean no limit and do not parse.
        let micros = |text: &str| text.parse().ok().map(Duration::from_micros);
        Some(CpuQuota {
            time: micros(time)?,
            period: micros(period).filter(|period| !period.is_zero())?,
        })
    });
    let part = |quota: &CpuQuota| quota.time.div_duration_f64(quota.period);
    quotas.min_by(|a, b| part(a).total_cmp(&part(b)))
}

/// A cgroup that limits the process.
struct Group {
    directory: PathBuf,
    is_version_2: bool,
}

impl Group {
    fn memory_limit(&self) -> io::Result<Option<u64>> {
        let file = match self.is_version_2 {
            true => "memory.max",
            false => "memory.limit_in_bytes",
        };
        read_size(&self.directory.join(file), "")
    }

    fn read(&self, file: &str) -> Option<String> {
        let text = read_to_string(self.directory.join(file)).ok()?;
        Some(text.trim().to_owned())
    }
}

/// Returns the process's cgroups for a controller, and all their parents. Inside a container, its
/// own path may not exist, but the root is then the container's cgroup.
fn groups(proc: &Path, cgroup: &Path, controller: &str) -> io::Result<Vec<Group>> {
    let mut groups = Vec::new();
    let lines = read_to_string(proc.join("self/cgroup"))?;
    for line in lines.lines() {
        let mut fields = line.splitn(3, ':').skip(1);
        let (controllers, path) = (fields.next(), fields.next());
        let (root, is_version_2) = match controllers.unwrap_or_default() {
            "" => (cgroup.to_owned(), true),
            some if some.split(',').any(|name| name == controller) => {
                (cgroup.join(controller), false)
            }
            _ => continue,
        };
        let path = Path::new(path.unwrap_or("/").trim_start_matches('/'));
        groups.extend(path.ancestors().map(|path| Group {
            directory: root.join(path),
            is_version_2,
        }));
    }
    Ok(groups)
}

/// Returns the resident memory of this process in bytes, or 0 if it cannot be read.
pub(super) fn resident(proc: &Path) -> u64 {
    let size = read_size(&proc.join("self/status"), "VmRSS:");
    size.ok().flatten().unwrap_or(0)
}

/// Returns the bytes in the first line with a prefix, such as `MemTotal: 16 kB`; `None` if it has no number, as with `max`.
fn read_size(file: &Path, prefix: &str) -> io::Result<Option<u64>> {
    // Files in `/proc` have no length, so `read_to_string` would take eight calls, four times a second.
    for line in BufReader::new(File::open(file)?).lines() {
        if let Some(size) = line?.trim().strip_prefix(prefix) {
            let (number, unit) = size
                .strip_suffix("kB")
                .map_or((size, 1), |it| (it, 1 << 10));
            let number = number.trim().parse::<u64>().ok();
            return Ok(number.and_then(|number| number.checked_mul(unit)));
        }
    }
    Ok(None)
}

#[cfg(test)]
mod tests;
