//! The `reviews` module, an example of large in-memory state with a custom [`Snapshot`] implementation.
//!
//! The state survives a move, but not a crash. Use durable entities, as `orders` does, for data that you cannot lose.

use std::collections::{HashMap, HashSet};

use outpost::{BoxError, Config, Snapshot, SnapshotReader, SnapshotWriter, State};
use serde::{Deserialize, Serialize};
use tonic::{Request, Response, Status, Streaming};

use crate::{
    check,
    state::{self, StateLock, v1 as snapshot_proto},
    v1::{
        CatalogGetRequest, CatalogHandle, Review, ReviewSummary, ReviewsListRequest, ReviewsListResponse,
        UploadRequest, UploadResponse,
        reviews_server::{self, ReviewsServer},
    },
};

/// Maximum length of a review's text, in bytes.
const MAX_TEXT_BYTES: usize = 2_000;

/// Settings from the `[modules.reviews]` table of the configuration file.
///
/// An upload that would exceed one of these limits fails with `RESOURCE_EXHAUSTED`.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct ReviewsConfig {
    /// Maximum number of reviews per product.
    pub max_per_product: usize,
    /// Maximum number of reviews per upload.
    pub max_per_upload: usize,
}

impl Default for ReviewsConfig {
    fn default() -> Self {
        Self { max_per_product: 1_000, max_per_upload: 500 }
    }
}

/// Creates the `reviews` service, which uses the catalog to check that products exist.
///
/// # Errors
/// This factory never fails.
pub async fn new(
    config: Config<ReviewsConfig>,
    lists: State<StateLock<ReviewLists>>,
    catalog: CatalogHandle,
) -> Result<ReviewsServer<Reviews>, BoxError> {
    Ok(ReviewsServer::new(Reviews { config: config.into_inner(), lists, catalog }))
}

/// The `reviews` service. Stores up to `max_per_product` reviews for each product, of at most about 2 kB each.
#[derive(Debug)]
pub struct Reviews {
    config: ReviewsConfig,
    lists: State<StateLock<ReviewLists>>,
    catalog: CatalogHandle,
}

#[tonic::async_trait]
impl reviews_server::Reviews for Reviews {
    async fn upload(&self, request: Request<Streaming<UploadRequest>>) -> Result<Response<UploadResponse>, Status> {
        let mut incoming = request.into_inner();
        let mut uploaded = Vec::new();
        let mut known_products = HashSet::new();
        // Buffer the whole upload before touching the state, so that a failed stream leaves nothing behind.
        while let Some(UploadRequest { review }) = incoming.message().await? {
            let review = check::required("review", review)?;
            validate_review(&review)?;
            if uploaded.len() >= self.config.max_per_upload {
                let max = self.config.max_per_upload;
                return Err(Status::resource_exhausted(format!("an upload is limited to {max} reviews")));
            }
            if !known_products.contains(&review.product_id) {
                let product_id = review.product_id.clone();
                self.catalog.get(CatalogGetRequest { product_id }).await?;
                known_products.insert(review.product_id.clone());
            }
            uploaded.push(review);
        }
        let summary = summary(&uploaded);
        self.lists.with(|lists| lists.add(uploaded, self.config.max_per_product))?;
        Ok(Response::new(UploadResponse { summary: Some(summary) }))
    }

    async fn list(&self, request: Request<ReviewsListRequest>) -> Result<Response<ReviewsListResponse>, Status> {
        let ReviewsListRequest { product_id, limit } = request.into_inner();
        let (reviews, summary) = self.lists.with(|lists| {
            let all = lists.by_product.get(&product_id).map_or(&[][..], Vec::as_slice);
            let newest = all.iter().rev().take(check::limit(limit)).cloned().collect();
            (newest, summary(all))
        });
        Ok(Response::new(ReviewsListResponse { reviews, summary: Some(summary) }))
    }
}

fn validate_review(review: &Review) -> Result<(), Status> {
    check::id("review.user_id", &review.user_id)?;
    if !(1..=5).contains(&review.rating) {
        return Err(Status::invalid_argument("`review.rating` must be between 1 and 5"));
    }
    if review.text.as_ref().is_some_and(|text| text.len() > MAX_TEXT_BYTES) {
        return Err(Status::invalid_argument(format!("`review.text` must be at most {MAX_TEXT_BYTES} bytes long")));
    }
    Ok(())
}

fn summary(reviews: &[Review]) -> ReviewSummary {
    let count = u32::try_from(reviews.len()).unwrap_or(u32::MAX);
    let sum: f64 = reviews.iter().map(|review| f64::from(review.rating)).sum();
    ReviewSummary { count, average_rating: if count == 0 { 0.0 } else { sum / f64::from(count) } }
}

/// All reviews, grouped by product and ordered oldest first.
///
/// The lists are append-only, so their lengths are all that is needed to track changes.
#[derive(Debug, Default)]
pub struct ReviewLists {
    by_product: HashMap<String, Vec<Review>>,
    /// Length of each product's list at the time change tracking started.
    tracked: HashMap<String, usize>,
}

/// Supports incremental transfer, because the state can be large.
///
/// A move copies the full snapshot while the module is still serving, so callers only have to wait for the changes.
impl Snapshot for StateLock<ReviewLists> {
    async fn snapshot(&self, out: &mut SnapshotWriter) -> Result<(), BoxError> {
        state::write(out, self.with(|lists| lists.since(&HashMap::new()))).await
    }

    async fn restore(&self, from: &mut SnapshotReader) -> Result<(), BoxError> {
        let all = state::read(from).await?;
        self.with(|lists| {
            *lists = ReviewLists::default();
            lists.merge(all);
        });
        Ok(())
    }

    fn track_changes(&self, track: bool) -> bool {
        self.with(|lists| {
            let counts = lists.by_product.iter().map(|(product_id, reviews)| (product_id.clone(), reviews.len()));
            lists.tracked = if track { counts.collect() } else { HashMap::new() };
        });
        true
    }

    async fn changes(&self, out: &mut SnapshotWriter) -> Result<(), BoxError> {
        state::write(out, self.with(|lists| lists.since(&lists.tracked))).await
    }

    async fn apply(&self, from: &mut SnapshotReader) -> Result<(), BoxError> {
        let changes = state::read(from).await?;
        self.with(|lists| lists.merge(changes));
        Ok(())
    }
}

impl ReviewLists {
    /// Adds the reviews atomically. If any product would exceed its limit, none of them are added.
    fn add(&mut self, reviews: Vec<Review>, max_per_product: usize) -> Result<(), Status> {
        let mut counts: HashMap<&str, usize> = HashMap::new();
        for Review { product_id, .. } in &reviews {
            let count = counts.entry(product_id).or_insert_with(|| self.by_product.get(product_id).map_or(0, Vec::len));
            *count += 1;
            if *count > max_per_product {
                return Err(Status::resource_exhausted(format!(
                    "product `{product_id}` is limited to {max_per_product} reviews"
                )));
            }
        }
        for review in reviews {
            self.by_product.entry(review.product_id.clone()).or_default().push(review);
        }
        Ok(())
    }

    /// Returns the reviews that were added since the lists had the given lengths.
    fn since(&self, counts: &HashMap<String, usize>) -> snapshot_proto::Reviews {
        let added = |(product_id, reviews): (&String, &Vec<Review>)| {
            let after = counts.get(product_id).copied().unwrap_or_default();
            let reviews = reviews.get(after..).filter(|added| !added.is_empty())?.to_vec();
            Some(snapshot_proto::ProductReviews { product_id: product_id.clone(), after: after as u64, reviews })
        };
        snapshot_proto::Reviews { products: self.by_product.iter().filter_map(added).collect() }
    }

    /// Applies a snapshot or a set of changes.
    ///
    /// The changes can overlap with the snapshot, which is taken after tracking starts. Each list is therefore
    /// truncated to the given offset first, to avoid duplicates.
    fn merge(&mut self, added: snapshot_proto::Reviews) {
        for snapshot_proto::ProductReviews { product_id, after, reviews } in added.products {
            let list = self.by_product.entry(product_id).or_default();
            list.truncate(usize::try_from(after).unwrap_or(usize::MAX));
            list.extend(reviews);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn review(product_id: &str, rating: u32) -> Review {
        Review { product_id: product_id.into(), user_id: "ada".into(), rating, text: None }
    }

    #[test]
    fn review_summary_counts_and_averages_ratings() {
        let summarize = |ratings: &[u32]| {
            let reviews: Vec<Review> = ratings.iter().map(|r| review("mug", *r)).collect();
            let ReviewSummary { count, average_rating } = summary(&reviews);
            (count, average_rating)
        };
        assert_eq!(summarize(&[]), (0, 0.0));
        assert_eq!(summarize(&[5, 4, 5, 4]), (4, 4.5));
    }

    #[test]
    fn upload_over_the_limit_stores_no_review() {
        let mut lists = ReviewLists::default();
        lists.add(vec![review("mug", 5)], 2).unwrap();
        let upload = vec![review("tent", 4), review("mug", 1), review("mug", 1)];
        let error = lists.add(upload, 2).unwrap_err();
        assert_eq!(error.code(), tonic::Code::ResourceExhausted);
        assert_eq!(lists.by_product.len(), 1);
        assert_eq!(lists.by_product["mug"], [review("mug", 5)]);
    }

    #[test]
    fn ratings_outside_one_to_five_are_rejected() {
        assert_eq!(
            [0, 1, 5, 6].map(|rating| validate_review(&review("mug", rating)).is_ok()),
            [false, true, true, false]
        );
    }
    #[tokio::test]
    async fn reviews_added_during_a_snapshot_are_not_duplicated() {
        let source = State::new(StateLock::<ReviewLists>::default());
        let add = |product_id: &str, rating: u32| {
            source.with(|lists| lists.add(vec![review(product_id, rating)], 10)).unwrap();
        };
        add("mug", 1);
        assert!(source.track_changes(true));
        add("mug", 2);
        add("tent", 3);
        let copied = State::save(&source).await.unwrap();
        add("mug", 4);
        let changes = State::save_changes(&source).await.unwrap();
        let target = State::new(StateLock::<ReviewLists>::default());
        State::load(&target, copied).await.unwrap();
        State::load_changes(&target, changes).await.unwrap();
        let all = source.with(|lists| lists.by_product.clone());
        assert_eq!(target.with(|lists| lists.by_product.clone()), all);
        assert_eq!((all["mug"].len(), all["tent"].len()), (3, 1));
    }
}
