//! The `search` module, which ranks products by their similarity to a query.
//!
//! The `embeddings` module is called through an ordinary handle. Nothing here depends on it running as a pool.

use outpost::BoxError;
use shop::v1::{CatalogHandle, CatalogListRequest};
use tokio::sync::OnceCell;
use tonic::{Request, Response, Status};

use crate::v1::{
    EmbedRequest, EmbeddingsHandle, FindRequest, FindResponse, Match, Vector,
    search_server::{Search, SearchServer},
};

const MATCHES: usize = 3;

pub(crate) struct SearchIndex {
    catalog: CatalogHandle,
    embeddings: EmbeddingsHandle,
    /// ID and embedding of each product, computed lazily by the first search.
    products: OnceCell<Vec<(String, Vector)>>,
}

pub(crate) async fn new(
    catalog: CatalogHandle,
    embeddings: EmbeddingsHandle,
) -> Result<SearchServer<SearchIndex>, BoxError> {
    Ok(SearchServer::new(SearchIndex { catalog, embeddings, products: OnceCell::new() }))
}

#[tonic::async_trait]
impl Search for SearchIndex {
    async fn find(&self, request: Request<FindRequest>) -> Result<Response<FindResponse>, Status> {
        let query = request.into_inner().query;
        if query.trim().is_empty() {
            return Err(Status::invalid_argument("`query` must not be empty"));
        }
        let products = self.products.get_or_try_init(|| self.index()).await?;
        let query = self.embed(vec![query]).await?.pop().unwrap_or_default();
        // The embeddings are unit vectors, so their dot product is the cosine similarity.
        let compare = |(id, vector): &(String, Vector)| Match {
            product_id: id.clone(),
            similarity: vector.values.iter().zip(&query.values).map(|(a, b)| a * b).sum(),
        };
        let mut matches: Vec<Match> = products.iter().map(compare).collect();
        matches.sort_by(|a, b| b.similarity.total_cmp(&a.similarity));
        matches.truncate(MATCHES);
        Ok(Response::new(FindResponse { matches }))
    }
}

impl SearchIndex {
    async fn index(&self) -> Result<Vec<(String, Vector)>, Status> {
        let products = self.catalog.list(CatalogListRequest::default()).await?.into_inner().products;
        let texts = products.iter().map(|product| format!("{}. {}", product.name, product.description)).collect();
        Ok(products.into_iter().map(|product| product.id).zip(self.embed(texts).await?).collect())
    }

    async fn embed(&self, texts: Vec<String>) -> Result<Vec<Vector>, Status> {
        Ok(self.embeddings.embed(EmbedRequest { texts }).await?.into_inner().vectors)
    }
}
