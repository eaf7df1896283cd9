//! Keeps the heap from returning the pages of each large message to the system.
//!
//! glibc returns free memory as soon as there is twice as much as the largest block that was ever freed. With a few large
//! messages in flight, each of them then gets fresh pages, and each page costs a fault. `mallopt(3)` has the rule, under
//! `M_MMAP_THRESHOLD`. Other allocators do not need this, and it does them no harm.

use std::hint::black_box;

/// The size of the block, in bytes. A message of the usual limit has the same effect, so no bound on memory changes.
const BLOCK: usize = 4 << 20;

/// Frees one large block. No page of it is touched.
pub(crate) fn keep_pages() {
    drop(black_box(Vec::<u8>::with_capacity(BLOCK)));
}
