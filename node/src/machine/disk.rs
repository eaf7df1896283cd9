//! Runs work that waits for a disk, without holding up other tasks.

use tokio::task::JoinError;

/// Runs the work on a thread that may block.
///
/// # Errors
/// When the work panics, or the runtime ends.
/// # Cancel safety
/// The work goes on after the future is dropped.
#[cfg(not(outpost_simulation))]
pub(crate) async fn blocking<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> Result<T, JoinError> {
    // The types are erased, so that tokio's task is compiled once and not for each caller.
    let work: Box<dyn FnOnce() -> Box<dyn std::any::Any + Send> + Send> = Box::new(|| Box::new(work()));
    Ok(*tokio::task::spawn_blocking(work).await?.downcast().expect("the work returns its own type"))
}

/// Runs the work on the simulation's only thread, then waits for the simulated time of the disk.
#[cfg(outpost_simulation)]
pub(crate) async fn blocking<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> Result<T, JoinError> {
    let machine = super::simulated::machine();
    let done = work();
    tokio::time::sleep(machine.disk()).await;
    Ok(done)
}

/// Returns the size and the time of this program's file, which change with each build. Returns an empty text if they say
/// nothing: reproducible builds give all files a time around 1970.
pub(crate) fn program_stamp() -> String {
    /// The year 2001, in seconds since 1970.
    const EARLIEST: u64 = 1_000_000_000;
    if cfg!(outpost_simulation) {
        return "simulated".to_owned();
    }
    let stamp = || {
        let file = std::env::current_exe().ok()?.metadata().ok()?;
        let written = file.modified().ok()?.duration_since(std::time::UNIX_EPOCH).ok()?;
        (written.as_secs() >= EARLIEST).then(|| format!("{}-{}", file.len(), written.as_millis()))
    };
    stamp().unwrap_or_default()
}
