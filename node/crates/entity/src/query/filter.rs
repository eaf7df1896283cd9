//! Applies the predicates of [`Query::filter`](crate::Query::filter) to rows, and limits how many rows a query skips.
//!
//! Without filters, a list with three optional conditions would need eight index entries per entity. A predicate is a
//! closure that runs on the node, so there is no query language. A page that reaches the limit fails rather than come
//! back short, since callers would mistake an empty page for a missing item.

use std::{
    panic::{AssertUnwindSafe, catch_unwind},
    sync::Arc,
};

use outpost_core::debug_fields;
use outpost_store::range_read::RangeRow;

use crate::error::QueryError;

/// Maximum number of rows that can be skipped to fill one page.
const MAX_SKIPPED_ROWS: usize = 20_000;
/// Maximum total size of those rows, in bytes.
const MAX_SKIPPED_BYTES: usize = 32 << 20;
/// Maximum number of entries of deleted entities that can be skipped to fill one page. They have no values to read.
const MAX_DELETED_ENTRIES: usize = 100_000;

/// Decodes a row and tests it. This runs module code, which can panic.
type Predicate = dyn Fn(&RangeRow) -> Result<bool, QueryError> + Send + Sync;

#[derive(Clone)]
pub(super) struct RowFilter(pub(crate) Arc<Predicate>);

impl RowFilter {
    pub(crate) fn matches(&self, row: &RangeRow) -> Result<bool, QueryError> {
        catch_unwind(AssertUnwindSafe(|| (self.0)(row))).unwrap_or(Err(QueryError::FilterPanicked))
    }

    /// Returns a value that only clones of this filter have in common, for as long as it exists.
    pub(crate) fn id(&self) -> usize {
        Arc::as_ptr(&self.0).addr()
    }
}

debug_fields!(RowFilter {});

/// The rows that were read for a page, but are not part of it.
#[derive(Debug, Default)]
pub(crate) struct SkippedRows {
    /// The number of rows that didn't match the filters.
    count: usize,
    bytes: usize,
    /// The number of index entries whose entities have been deleted.
    deleted: usize,
}

impl SkippedRows {
    pub(crate) fn add(&mut self, row: &RangeRow) {
        if row.value.is_some() {
            self.count += 1;
            self.bytes += row.size();
        } else {
            self.deleted += 1;
        }
    }

    /// Returns the share of the limit that has been used up, where 1.0 is all of it.
    pub(super) fn usage(&self) -> f64 {
        let filtered =
            f64::max(self.count as f64 / MAX_SKIPPED_ROWS as f64, self.bytes as f64 / MAX_SKIPPED_BYTES as f64);
        filtered.max(self.deleted as f64 / MAX_DELETED_ENTRIES as f64)
    }

    /// Returns the error for a query of `subject` that has exceeded the limit.
    pub(crate) fn error(&self, subject: String) -> QueryError {
        if self.deleted > MAX_DELETED_ENTRIES {
            QueryError::CleanupPending { subject }
        } else {
            QueryError::TooManySkipped { subject, count: self.count, bytes: self.bytes }
        }
    }
}
