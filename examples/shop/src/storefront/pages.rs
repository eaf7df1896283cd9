//! Handlers for the storefront's pages and forms. The templates are in `templates/`.

use std::sync::Arc;

use askama::Template;
use axum::{
    Extension, Form,
    extract::{Path, State},
    response::{Html, Redirect},
};
use serde::Deserialize;
use tonic::Status;

use super::{PageError, StorefrontState, session::Session};
use crate::{
    check, ids,
    money::BASE_CURRENCY,
    orders::STATUSES,
    v1::{
        Address, Card, CartAddRequest, CartGetRequest, CartLine, CatalogListRequest, Money, Order, OrderStatus,
        PlaceOrderRequest, Product,
    },
};

#[derive(Template)]
#[template(path = "home.html")]
struct HomePage {
    products: Vec<Product>,
    lines: Vec<CartLine>,
    /// Idempotency key embedded in the checkout form, so that submitting the form twice only places one order.
    key: u64,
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
) -> Result<Html<String>, PageError> {
    let products = shop.catalog.list(CatalogListRequest::default()).await?.into_inner().products;
    let lines = shop.cart.get(CartGetRequest { user_id }).await?.into_inner().lines;
    page(&HomePage { products, lines, key: rand::random() })
}

pub(super) async fn add(
    State(shop): State<Arc<StorefrontState>>,
    Extension(Session { user_id }): Extension<Session>,
    Form(AddToCartForm { product_id }): Form<AddToCartForm>,
) -> Result<Redirect, PageError> {
    shop.cart.add(CartAddRequest { user_id, product_id, quantity: 1 }).await?;
    Ok(Redirect::to("/"))
}

pub(super) async fn buy(
    State(shop): State<Arc<StorefrontState>>,
    Extension(Session { user_id }): Extension<Session>,
    Form(purchase): Form<CheckoutForm>,
) -> Result<Redirect, PageError> {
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
) -> Result<Html<String>, PageError> {
    page(&OrderPage { order: &shop.order(&session, &id).await? })
}

fn page(template: &impl Template) -> Result<Html<String>, PageError> {
    Ok(Html(template.render().map_err(|error| Status::internal(error.to_string()))?))
}

impl HomePage {
    fn name_of<'a>(&'a self, line: &'a CartLine) -> &'a str {
        self.products.iter().find(|product| product.id == line.product_id).map_or(&line.product_id, |it| &it.name)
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
