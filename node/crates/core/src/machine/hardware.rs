//! Detects the machine's hardware and exposes it as labels for placement rules.

use std::{collections::BTreeMap, env::consts, fs, path::Path};

use outpost_proto::keys::labels;

/// Returns the hardware labels for this machine. The result is empty under simulation.
pub fn labels() -> BTreeMap<String, String> {
    if cfg!(outpost_simulation) {
        return BTreeMap::new();
    }
    let cpus = std::thread::available_parallelism().map_or(1, usize::from).to_string();
    let own = [(labels::ARCH, consts::ARCH.to_owned()), (labels::OS, consts::OS.to_owned()), (labels::CPUS, cpus)];
    let all = own.into_iter().chain(detect_resources(Path::new("/"))).map(|(label, value)| (label.to_owned(), value));
    all.chain(features().into_iter().map(|feature| (format!("{}{feature}", labels::CPU_FEATURE), "true".to_owned())))
        .collect()
}

/// Returns the name of this machine or container.
pub(crate) fn host_name() -> String {
    rustix::system::uname().nodename().to_string_lossy().into_owned()
}

/// Returns the detected CPU features that are relevant to numeric workloads.
fn features() -> Vec<&'static str> {
    #[allow(unused_macros, reason = "features are only detected on x86_64 and aarch64")]
    macro_rules! detected {
        ($detect:ident: $($name:tt),*) => { [$(std::arch::$detect!($name).then_some($name)),*].into_iter().flatten().collect() };
    }
    cfg_select! {
        target_arch = "x86_64" => { detected!(is_x86_feature_detected: "avx2", "fma", "avx512f", "avx512vnni", "avx512bf16") }
        target_arch = "aarch64" => { detected!(is_aarch64_feature_detected: "neon", "dotprod", "i8mm", "bf16", "sve", "sve2") }
        _ => { Vec::new() }
    }
}

/// Returns the memory and accelerator labels, based on Linux's `/proc`, `/sys` and `/dev`.
///
/// Devices are counted by their device files rather than by scanning the bus, because a container can see every device
/// on the bus but only has files for those assigned to it.
fn detect_resources(root: &Path) -> BTreeMap<&'static str, String> {
    let mut gpus = vec!["nvidia"; devices(root, "dev", "nvidia").len()];
    gpus.extend(devices(root, "dev/dri", "renderD").iter().filter_map(|device| gpu_vendor(root, device)));
    let others =
        [("dev/accel", "accel"), ("dev", "accel"), ("dev", "neuron")].map(|(dir, name)| devices(root, dir, name).len());
    let kibibytes = read(root, "proc/meminfo")
        .strip_prefix("MemTotal:")
        .and_then(|rest| rest.split_whitespace().next()?.parse::<u64>().ok());
    // Try both cgroup v2 and v1. Under v2, an unlimited cgroup contains `max`, which fails to parse and is ignored.
    let limits = ["sys/fs/cgroup/memory.max", "sys/fs/cgroup/memory/memory.limit_in_bytes"]
        .map(|path| read(root, path).trim().parse().ok());
    let bytes = limits.into_iter().flatten().chain(kibibytes.map(|kibibytes| kibibytes << 10)).min();
    let all = [
        (labels::MEMORY, bytes.map(|bytes| (bytes >> 30).to_string())),
        (labels::GPU, Some((!gpus.is_empty()).to_string())),
        (labels::GPUS, Some(gpus.len().to_string())),
        // Vendors are listed in order of preference, so that a discrete GPU wins over an integrated one.
        (labels::GPU_VENDOR, ["nvidia", "amd", "intel"].into_iter().find(|it| gpus.contains(it)).map(str::to_owned)),
        (labels::ACCELERATORS, Some(others.iter().sum::<usize>().to_string())),
    ];
    all.into_iter().filter_map(|(label, value)| Some((label, value?))).collect()
}

/// Returns the contents of a file, or an empty string if it cannot be read.
fn read(root: &Path, path: &str) -> String {
    fs::read_to_string(root.join(path)).unwrap_or_default()
}

/// Returns the entries in `dir` whose names consist of `prefix` followed by a number.
fn devices(root: &Path, dir: &str, prefix: &str) -> Vec<String> {
    let Ok(entries) = fs::read_dir(root.join(dir)) else { return Vec::new() };
    let names = entries.filter_map(|entry| entry.ok()?.file_name().into_string().ok());
    names.filter(|name| name.strip_prefix(prefix).is_some_and(|number| number.parse::<u32>().is_ok())).collect()
}

/// Looks up the vendor of a render device by its PCI vendor ID.
fn gpu_vendor(root: &Path, device: &str) -> Option<&'static str> {
    match read(root, &format!("sys/class/drm/{device}/device/vendor")).trim() {
        "0x1002" => Some("amd"),
        "0x8086" => Some("intel"),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn container_reports_only_its_own_memory_and_devices() {
        let root = tempfile::tempdir().unwrap();
        for (path, text) in [
            ("proc/meminfo", "MemTotal:       67108864 kB\n"),
            ("sys/fs/cgroup/memory.max", "17179869184\n"),
            ("sys/class/drm/renderD128/device/vendor", "0x8086\n"),
            ("sys/class/drm/renderD129/device/vendor", "0x1002\n"),
            ("dev/dri/renderD128", ""),
            ("dev/nvidia3", ""),
            ("dev/nvidiactl", ""),
            ("dev/accel/accel0", ""),
        ] {
            fs::create_dir_all(root.path().join(path).parent().unwrap()).unwrap();
            fs::write(root.path().join(path), text).unwrap();
        }
        let labels: Vec<_> =
            detect_resources(root.path()).iter().map(|(label, value)| format!("{label}={value}")).collect();
        assert_eq!(labels.join(" "), "accelerators=1 gpu=true gpu-vendor=nvidia gpus=2 memory-gib=16");
    }
}
