use bytes::Bytes;
use parking_lot::Mutex;
static SPARE: Mutex<Vec<Vec<u8>>> = Mutex::new(Vec::new());
pub(crate) fn take(size: usize) -> Vec<u8> {
    if size < 32 << 10 || !super::xf('p') {
        return Vec::with_capacity(size);
    }
    let mut spare = SPARE.lock();
    match spare.iter().rposition(|it| (size..=2 * size).contains(&it.capacity())) {
        Some(at) => spare.remove(at),
        None => Vec::with_capacity(size + 4096),
    }
}
struct Lent(Vec<u8>);
impl AsRef<[u8]> for Lent {
    fn as_ref(&self) -> &[u8] {
        &self.0
    }
}
impl Drop for Lent {
    fn drop(&mut self) {
        let mut b = std::mem::take(&mut self.0);
        b.clear();
        let mut s = SPARE.lock();
        if s.len() > 64 {
            s.remove(0);
        }
        s.push(b);
    }
}
pub(crate) fn freeze(bytes: Vec<u8>) -> Bytes {
    if bytes.len() < 32 << 10 || !super::xf('p') { bytes.into() } else { Bytes::from_owner(Lent(bytes)) }
}
