//! The `cart` module, an example of sharded in-memory state.
//!
//! The module is sharded by user ID, and each instance holds the carts of a single shard.

use std::collections::BTreeMap;

use outpost::{BoxError, Config, Context, SerdeState, State};
use serde::{Deserialize, Serialize};
use tonic::{Request, Response, Status};

use crate::{
    check, served_by,
    v1::{
        CartAddRequest, CartAddResponse, CartEmptyRequest, CartGetRequest, CartGetResponse, CartLine,
        CatalogGetRequest, CatalogHandle,
        cart_server::{self, CartServer},
    },
};

/// Settings from the `[modules.cart]` table of the configuration file.
///
/// Adding an item that would exceed one of these limits fails with `RESOURCE_EXHAUSTED`.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct CartConfig {
    /// Maximum number of non-empty carts per shard.
    pub max_carts: usize,
    /// Maximum number of distinct products in a cart.
    pub max_lines: usize,
    /// Maximum quantity of a single product in a cart.
    pub max_quantity: u32,
}

impl Default for CartConfig {
    fn default() -> Self {
        Self { max_carts: 10_000, max_lines: 50, max_quantity: 99 }
    }
}

/// Creates the `cart` service, which uses the catalog to check that products exist.
///
/// # Errors
/// This factory never fails.
pub async fn new(
    ctx: Context,
    config: Config<CartConfig>,
    carts: State<SerdeState<Carts>>,
    catalog: CatalogHandle,
) -> Result<CartServer<Cart>, BoxError> {
    // When a shard is split, each new shard starts with a copy of the state and drops the users outside its range.
    carts.on_split(|carts, range| carts.by_user.retain(|user, _| range.contains(user)));
    Ok(CartServer::new(Cart { ctx, limits: config.into_inner(), carts, catalog }))
}

/// One shard of the `cart` service. The shard holds at most `max_carts` × `max_lines` cart lines.
#[derive(Debug)]
pub struct Cart {
    ctx: Context,
    limits: CartConfig,
    carts: State<SerdeState<Carts>>,
    catalog: CatalogHandle,
}

#[tonic::async_trait]
impl cart_server::Cart for Cart {
    async fn add(&self, request: Request<CartAddRequest>) -> Result<Response<CartAddResponse>, Status> {
        let CartAddRequest { user_id, product_id, quantity } = request.into_inner();
        check::id("user_id", &user_id)?;
        if quantity == 0 {
            return Err(Status::invalid_argument("`quantity` must be at least 1"));
        }
        // Call the catalog before locking the state, so that the lock is not held across an `.await`.
        self.catalog.get(CatalogGetRequest { product_id: product_id.clone() }).await?;
        let lines = self.carts.write().add(user_id, product_id, quantity, &self.limits)?;
        Ok(Response::new(CartAddResponse { lines }))
    }

    async fn get(&self, request: Request<CartGetRequest>) -> Result<Response<CartGetResponse>, Status> {
        let user_id = request.into_inner().user_id;
        check::id("user_id", &user_id)?;
        let lines = self.carts.read().lines(&user_id);
        Ok(served_by::response(&self.ctx, CartGetResponse { lines }))
    }

    async fn empty(&self, request: Request<CartEmptyRequest>) -> Result<Response<()>, Status> {
        let user_id = request.into_inner().user_id;
        check::id("user_id", &user_id)?;
        self.carts.write().by_user.remove(&user_id);
        Ok(Response::new(()))
    }
}

/// The carts in a shard. Empty carts are not stored.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Carts {
    /// Quantities, keyed by user ID and then by product ID.
    by_user: BTreeMap<String, BTreeMap<String, u32>>,
}

impl Carts {
    fn add(
        &mut self,
        user_id: String,
        product_id: String,
        quantity: u32,
        limits: &CartConfig,
    ) -> Result<Vec<CartLine>, Status> {
        let &CartConfig { max_carts, max_lines, max_quantity } = limits;
        let cart = self.by_user.get(&user_id);
        if cart.is_none() && self.by_user.len() >= max_carts {
            return Err(Status::resource_exhausted(format!("the shard has reached its limit of {max_carts} carts")));
        }
        let (lines, existing) = cart.map_or((0, None), |cart| (cart.len(), cart.get(&product_id)));
        if existing.is_none() && lines >= max_lines {
            return Err(Status::resource_exhausted(format!("a cart is limited to {max_lines} different products")));
        }
        let quantity = existing.copied().unwrap_or(0).saturating_add(quantity);
        if quantity > max_quantity {
            return Err(Status::resource_exhausted(format!("a cart is limited to {max_quantity} units per product")));
        }
        self.by_user.entry(user_id.clone()).or_default().insert(product_id, quantity);
        Ok(self.lines(&user_id))
    }

    fn lines(&self, user_id: &str) -> Vec<CartLine> {
        let lines = self.by_user.get(user_id).into_iter().flatten();
        lines.map(|(product_id, quantity)| CartLine { product_id: product_id.clone(), quantity: *quantity }).collect()
    }
}

#[cfg(test)]
mod tests {
    use outpost::Handle as _;

    use super::*;
    use crate::v1::{
        CartHandle, CatalogGetResponse, CatalogListRequest, CatalogListResponse, CatalogSearchRequest,
        CatalogSearchResponse,
        catalog_server::{Catalog, CatalogServer},
    };

    const LIMITS: CartConfig = CartConfig { max_carts: 1, max_lines: 2, max_quantity: 5 };

    #[test]
    fn adding_a_product_again_increases_its_quantity() {
        let mut carts = Carts::default();
        carts.add("ada".into(), "mug".into(), 2, &LIMITS).unwrap();
        let lines = carts.add("ada".into(), "mug".into(), 3, &LIMITS).unwrap();
        assert_eq!(lines, [CartLine { product_id: "mug".into(), quantity: 5 }]);
    }

    #[test]
    fn rejected_add_leaves_cart_unchanged() {
        let mut carts = Carts::default();
        carts.add("ada".into(), "mug".into(), 1, &LIMITS).unwrap();
        carts.add("ada".into(), "knife".into(), 1, &LIMITS).unwrap();
        let before = carts.lines("ada");
        for (user, product, quantity) in [("ada", "tent", 1), ("ada", "mug", 5), ("bob", "mug", 1)] {
            let error = carts.add(user.into(), product.into(), quantity, &LIMITS).unwrap_err();
            assert_eq!(error.code(), tonic::Code::ResourceExhausted, "{user} {product}");
        }
        assert_eq!(carts.lines("ada"), before);
        assert!(carts.lines("bob").is_empty());
    }

    /// A fake catalog that only contains mugs.
    struct FakeCatalog;

    #[tonic::async_trait]
    impl Catalog for FakeCatalog {
        async fn get(&self, request: Request<CatalogGetRequest>) -> Result<Response<CatalogGetResponse>, Status> {
            match request.into_inner().product_id.as_str() {
                "mug" => Ok(Response::new(CatalogGetResponse::default())),
                _ => Err(Status::not_found("product not found")),
            }
        }

        async fn list(&self, _: Request<CatalogListRequest>) -> Result<Response<CatalogListResponse>, Status> {
            Err(Status::unimplemented("not used by the cart"))
        }

        async fn search(&self, _: Request<CatalogSearchRequest>) -> Result<Response<CatalogSearchResponse>, Status> {
            Err(Status::unimplemented("not used by the cart"))
        }
    }

    #[tokio::test]
    async fn add_rejects_products_missing_from_the_catalog() {
        let catalog = CatalogHandle::over(CatalogServer::new(FakeCatalog));
        let carts = State::new(SerdeState::new(Carts::default()));
        let ctx = Context::detached(outpost::ModuleName::parse("cart").unwrap());
        let cart = CartHandle::over(new(ctx, Config::new(LIMITS), carts, catalog).await.unwrap());
        let add = |product: &str| CartAddRequest { user_id: "ada".into(), product_id: product.into(), quantity: 1 };
        assert_eq!(cart.add(add("mug")).await.unwrap().into_inner().lines.len(), 1);
        assert_eq!(cart.add(add("tent")).await.unwrap_err().message(), "product not found");
    }

    /// Serialized state in the oldest format that must remain readable.
    const SAVED_STATE: &str = r#"{"by_user":{"ada":{"mug":2}}}"#;

    #[tokio::test]
    async fn carts_written_by_another_version_load() {
        let carts = State::new(SerdeState::new(Carts::default()));
        // Fields added by a newer version must survive a round trip, or a rolling upgrade would lose them.
        let newer = r#"{"by_user":{"ada":{"mug":2}},"of_a_later_version":[1]}"#;
        for saved in [SAVED_STATE, newer] {
            State::load(&carts, saved).await.unwrap();
            assert_eq!(State::save(&carts).await.unwrap(), saved);
        }
        State::load(&carts, "{}").await.unwrap();
        assert!(carts.read().by_user.is_empty());
    }
}
