//! Runs work that waits for a disk, without holding up other tasks.

use std::{
    fs::File,
    io::{self, Read},
    sync::LazyLock,
};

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

/// Returns a digest that is the same for all copies of this program's file, and differs for any other build. Returns an empty
/// text if the file can't be read. The first call blocks.
pub(crate) fn program_stamp() -> String {
    static STAMP: LazyLock<String> =
        LazyLock::new(|| std::env::current_exe().and_then(File::open).and_then(digest_of).unwrap_or_default());
    if cfg!(outpost_simulation) { "simulated".to_owned() } else { STAMP.clone() }
}

fn digest_of(mut program: impl Read) -> io::Result<String> {
    /// The type and the owner of the ELF note that holds the linker's digest of the whole program.
    const BUILD_ID: &[u8] = b"\x03\0\0\0GNU\0";
    let mut head = Vec::new();
    program.by_ref().take(4096).read_to_end(&mut head)?;
    let mut hasher = blake3::Hasher::new();
    hasher.update(&head);
    // A build id spares the start the time to read the whole file.
    if !head.windows(BUILD_ID.len()).any(|bytes| bytes == BUILD_ID) {
        hasher.update_reader(program)?;
    }
    Ok(hasher.finalize().to_hex()[..16].to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stamp_depends_on_the_build_id_or_else_on_the_whole_file() {
        let stamp = |head: &[u8], tail: &[u8]| digest_of(&*[head, &[0; 5000], tail].concat()).unwrap();
        assert_eq!(stamp(b"", b"a"), stamp(b"", b"a"));
        assert_ne!(stamp(b"", b"a"), stamp(b"", b"b"));
        assert_ne!(stamp(b"\x03\0\0\0GNU\0a", b""), stamp(b"\x03\0\0\0GNU\0b", b""));
        assert_eq!(stamp(b"\x03\0\0\0GNU\0a", b"a"), stamp(b"\x03\0\0\0GNU\0a", b"b"));
    }
}
