//! Handlers for the storefront's pages and forms. The templates are in `templates/`.

use std::{sync::Arc, time::Duration};

use askama::Template;
use axum::{
    Extension, Form,
    extract::{Path, State},
    response::{Html, Redirect},
};
use outpost::web;
use serde::Deserialize;
use tonic::Request;

use super::{StorefrontState, session::Session};
use crate::{
    check, ids,
    money::BASE_CURRENCY,
    orders::STATUSES,
    served_by,
    v1::{
        Address, Card, CartAddRequest, CartGetRequest, CartLine, CatalogListRequest, Money, Order, OrderStatus,
        PlaceOrderRequest, Product,
    },
};

/// How long the home page waits for the cart. A cart has a single owner, so it is unavailable during a failover.
const CART_TIMEOUT: Duration = Duration::from_millis(750);

#[derive(Template)]
#[template(path = "home.html")]
struct HomePage {
    products: Vec<Product>,
    /// The contents of the cart, or `None` if it is unavailable.
    cart: Option<Vec<CartLine>>,
    /// Idempotency key embedded in the checkout form, so that submitting the form twice only places one order.
    key: u64,
    /// Each module that has contributed to the page, and the node that it ran on.
    nodes: Vec<(&'static str, String)>,
}

#[derive(Template)]
#[template(path = "order.html")]
struct OrderPage<'a> {
    order: &'a Order,
}

/// The fragment of the order page that is updated live.
#[derive(Template)]
#[template(path = "progress.html")]
pub(super) struct ProgressFragment<'a> {
    pub(super) order: &'a Order,
}

#[derive(Deserialize)]
pub(super) struct AddToCartForm {
    product_id: String,
}

#[derive(Deserialize)]
pub(super) struct CheckoutForm {
    key: String,
    recipient: String,
    street: String,
    postcode: String,
    city: String,
    country_code: String,
    card: String,
}

pub(super) async fn home(
    State(shop): State<Arc<StorefrontState>>,
    Extension(Session { user_id }): Extension<Session>,
) -> web::Result<Html<String>> {
    let catalog = shop.catalog.list(CatalogListRequest::default()).await?;
    let mut nodes = vec![("storefront", shop.ctx.node().to_owned()), ("catalog", served_by::node(&catalog))];

    let mut request = Request::new(CartGetRequest { user_id });
    request.set_timeout(CART_TIMEOUT);
    let cart = match shop.cart.get(request).await {
        Ok(cart) => {
            nodes.push(("cart", served_by::node(&cart)));
            Some(cart.into_inner().lines)
        }
        Err(error) => {
            tracing::warn!(%error, "showing the home page without the cart");
            None
        }
    };
    page(&HomePage { products: catalog.into_inner().products, cart, key: rand::random(), nodes })
}

pub(super) async fn add(
    State(shop): State<Arc<StorefrontState>>,
    Extension(Session { user_id }): Extension<Session>,
    Form(AddToCartForm { product_id }): Form<AddToCartForm>,
) -> web::Result<Redirect> {
    shop.cart.add(CartAddRequest { user_id, product_id, quantity: 1 }).await?;
    Ok(Redirect::to("/"))
}

pub(super) async fn buy(
    State(shop): State<Arc<StorefrontState>>,
    Extension(Session { user_id }): Extension<Session>,
    Form(purchase): Form<CheckoutForm>,
) -> web::Result<Redirect> {
    let CheckoutForm { key, recipient, street, postcode, city, country_code, card } = purchase;
    // A cancelled order keeps its key, so a buyer who goes back and corrects the form needs a different one.
    let key = ids::from_key("FORM", &format!("{key} {card} {postcode}"));
    let request = PlaceOrderRequest {
        user_id,
        currency_code: BASE_CURRENCY.to_owned(),
        address: Some(Address { recipient, street, city, postcode, country_code }),
        card: Some(Card { number: card, expiry_month: 12, expiry_year: 2099 }),
        idempotency_key: Some(key),
    };
    let order = check::required_in_response("order", shop.checkout.place_order(request).await?.into_inner().order)?;
    Ok(Redirect::to(&format!("/orders/{}", order.id)))
}

pub(super) async fn order(
    State(shop): State<Arc<StorefrontState>>,
    Extension(session): Extension<Session>,
    Path(id): Path<String>,
) -> web::Result<Html<String>> {
    page(&OrderPage { order: &shop.order(&session, &id).await? })
}

fn page(template: &impl Template) -> web::Result<Html<String>> {
    Ok(Html(template.render()?))
}

impl HomePage {
    fn name_of<'a>(&'a self, line: &'a CartLine) -> &'a str {
        self.product_of(line).map_or(&line.product_id, |product| &product.name)
    }

    fn product_of(&self, line: &CartLine) -> Option<&Product> {
        self.products.iter().find(|product| product.id == line.product_id)
    }

    /// Returns the price of the cart's contents, without shipping.
    fn total(&self, lines: &[CartLine]) -> String {
        let mut total = Money::default();
        for line in lines {
            let price = self.product_of(line).and_then(|product| product.price.as_ref());
            total.minor_units += price.map_or(0, |price| price.minor_units) * i64::from(line.quantity);
        }
        dollars(&Some(total))
    }
}

fn dollars(money: &Option<Money>) -> String {
    let cents = money.as_ref().map_or(0, |money| money.minor_units);
    format!("${}.{:02}", cents / 100, cents % 100)
}

/// Returns every status, paired with whether the order has reached it.
fn steps(order: &Order) -> [(OrderStatus, bool); STATUSES.len()] {
    STATUSES.map(|status| (status, status <= order.status()))
}
