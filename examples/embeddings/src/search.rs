//! Finds the products whose descriptions mean what a query means. This module does not know that it calls a pool.

use outpost::BoxError;
use shop::v1::{CatalogHandle, CatalogListRequest};
use tokio::sync::OnceCell;
use tonic::{Request, Response, Status};

use crate::v1::{
    EmbedRequest, EmbeddingsHandle, FindRequest, FindResponse, Match, Vector,
    search_server::{Search, SearchServer},
};

const MATCHES: usize = 3;

pub(crate) struct Index {
    catalog: CatalogHandle,
    embeddings: EmbeddingsHandle,
    /// The id and the vector of each product. The first search computes them.
    products: OnceCell<Vec<(String, Vector)>>,
}

pub(crate) async fn new(catalog: CatalogHandle, embeddings: EmbeddingsHandle) -> Result<SearchServer<Index>, BoxError> {
    Ok(SearchServer::new(Index { catalog, embeddings, products: OnceCell::new() }))
}

#[tonic::async_trait]
impl Search for Index {
    async fn find(&self, request: Request<FindRequest>) -> Result<Response<FindResponse>, Status> {
        let query = request.into_inner().query;
        if query.trim().is_empty() {
            return Err(Status::invalid_argument("`query` is empty; say what you are looking for"));
        }
        let products = self.products.get_or_try_init(|| self.index()).await?;
        let query = self.embed(vec![query]).await?.pop().unwrap_or_default();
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

impl Index {
    async fn index(&self) -> Result<Vec<(String, Vector)>, Status> {
        let products = self.catalog.list(CatalogListRequest::default()).await?.into_inner().products;
        let texts = products.iter().map(|product| format!("{}. {}", product.name, product.description)).collect();
        Ok(products.into_iter().map(|product| product.id).zip(self.embed(texts).await?).collect())
    }

    async fn embed(&self, texts: Vec<String>) -> Result<Vec<Vector>, Status> {
        Ok(self.embeddings.embed(EmbedRequest { texts }).await?.into_inner().vectors)
    }
}
