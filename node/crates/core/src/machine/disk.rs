//! Helpers for blocking disk I/O.

use std::{
    fs::File,
    io::{self, Read},
    sync::LazyLock,
};

use tokio::task::JoinError;

/// Runs a blocking closure on the blocking thread pool.
///
/// # Errors
/// Returns an error if the closure panics or the runtime shuts down.
///
/// # Cancel safety
/// The closure keeps running if the future is dropped.
#[cfg(not(outpost_simulation))]
pub async fn blocking<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> Result<T, JoinError> {
    // Erase the types so that tokio's task machinery is instantiated once rather than for every caller.
    let work: Box<dyn FnOnce() -> Box<dyn std::any::Any + Send> + Send> = Box::new(|| Box::new(work()));
    Ok(*tokio::task::spawn_blocking(work).await?.downcast().expect("the boxed value is always a `T`"))
}

/// Runs the closure on the simulation thread, then sleeps for the simulated disk latency.
#[cfg(outpost_simulation)]
pub async fn blocking<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> Result<T, JoinError> {
    let machine = super::simulated::machine();
    let done = work();
    tokio::time::sleep(machine.disk()).await;
    Ok(done)
}

/// Returns a digest that uniquely identifies the build of the running executable.
///
/// Returns an empty string if the executable cannot be read. The first call performs blocking I/O.
pub fn program_digest() -> String {
    static DIGEST: LazyLock<String> =
        LazyLock::new(|| std::env::current_exe().and_then(File::open).and_then(digest_of).unwrap_or_default());
    if cfg!(outpost_simulation) { "simulated".to_owned() } else { DIGEST.clone() }
}

fn digest_of(mut program: impl Read) -> io::Result<String> {
    /// Type and owner fields of the ELF note that contains the GNU build ID.
    const BUILD_ID: &[u8] = b"\x03\0\0\0GNU\0";
    let mut head = Vec::new();
    program.by_ref().take(4096).read_to_end(&mut head)?;
    let mut hasher = blake3::Hasher::new();
    hasher.update(&head);
    // The build ID already covers the whole file, so if one is present we can speed up startup by hashing only the
    // first page.
    if !head.windows(BUILD_ID.len()).any(|bytes| bytes == BUILD_ID) {
        hasher.update_reader(program)?;
    }
    Ok(hasher.finalize().to_hex()[..16].to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn digest_uses_the_build_id_and_falls_back_to_the_whole_file() {
        let digest = |head: &[u8], tail: &[u8]| digest_of(&*[head, &[0; 5000], tail].concat()).unwrap();
        assert_eq!(digest(b"", b"a"), digest(b"", b"a"));
        assert_ne!(digest(b"", b"a"), digest(b"", b"b"));
        assert_ne!(digest(b"\x03\0\0\0GNU\0a", b""), digest(b"\x03\0\0\0GNU\0b", b""));
        assert_eq!(digest(b"\x03\0\0\0GNU\0a", b"a"), digest(b"\x03\0\0\0GNU\0a", b"b"));
    }
}
