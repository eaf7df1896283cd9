//! The `support` module, which provides a scripted chat assistant and sends order confirmations.

use futures_util::{StreamExt as _, stream::BoxStream};
use outpost::BoxError;
use tonic::{Code, Request, Response, Status, Streaming};

use crate::v1::{
    ChatRequest, ChatResponse, Order, OrderPlaced, OrderStatus, OrdersGetRequest, OrdersHandle,
    chat_response::Attachment,
    orders_get_request::Selector,
    support_server::{self, SupportServer},
};

/// Creates the `support` service, which looks up order statuses in the `orders` module.
///
/// # Errors
/// This factory never fails.
pub async fn new(orders: OrdersHandle) -> Result<SupportServer<Support>, BoxError> {
    Ok(SupportServer::new(Support { orders }))
}

/// The `support` service. Each message is handled independently, without any conversation history.
#[derive(Debug)]
pub struct Support {
    orders: OrdersHandle,
}

#[tonic::async_trait]
impl support_server::Support for Support {
    type ChatStream = BoxStream<'static, Result<ChatResponse, Status>>;

    async fn chat(&self, request: Request<Streaming<ChatRequest>>) -> Result<Response<Self::ChatStream>, Status> {
        let orders = self.orders.clone();
        // `then` only reads the next message after replying to the previous one, which provides backpressure.
        let responses = request.into_inner().then(move |message| {
            let orders = orders.clone();
            async move { Ok::<_, Status>(reply_to(&orders, message?).await) }
        });
        Ok(Response::new(responses.boxed()))
    }

    async fn confirm(&self, request: Request<OrderPlaced>) -> Result<Response<()>, Status> {
        let Order { id, user_id, .. } = crate::check::required("order", request.into_inner().order)?;
        // A real shop would send an email here.
        tracing::debug!(order_id = id, user_id, "order confirmed");
        Ok(Response::new(()))
    }
}

async fn reply_to(orders: &OrdersHandle, message: ChatRequest) -> ChatResponse {
    let order_id = match classify(&message.text) {
        Intent::WhereIsOrder(order_id) => order_id,
        intent => return scripted(&intent),
    };
    let selector = Some(Selector::OrderId(order_id.clone()));
    let order = match orders.get(OrdersGetRequest { selector }).await {
        Ok(found) => found.into_inner().order,
        Err(error) if error.code() == Code::NotFound => None,
        Err(error) => {
            // Reply with an apology instead of an error, which would end the whole stream.
            tracing::warn!(order_id, %error, "failed to look up an order");
            return say("I can't look that up right now. Please try again in a moment.", None);
        }
    };
    // Treat another user's order as if it did not exist, to avoid leaking information about it.
    match order.filter(|order| order.user_id == message.user_id) {
        Some(order) => {
            let text = format!("Your order {order_id} {}.", progress(&order));
            say(text, Some(Attachment::Order(order)))
        }
        None => say(format!("I can't find order {order_id} in your account."), None),
    }
}

/// The kind of request that a chat message makes.
#[derive(Debug, PartialEq, Eq)]
enum Intent {
    WhereIsOrder(String),
    Order,
    Returns,
    Shipping,
    Greeting,
    Thanks,
    Unknown,
}

fn classify(text: &str) -> Intent {
    let text = text.to_uppercase();
    let is_part_of_word = |character: char| character.is_ascii_alphanumeric() || character == '-';
    let words: Vec<&str> = text.split(|character| !is_part_of_word(character)).collect();
    if let Some(order_id) = words.iter().find(|word| word.starts_with("ORDER-")) {
        return Intent::WhereIsOrder((*order_id).to_owned());
    }
    let intents: [(Intent, &[&str]); 5] = [
        (Intent::Returns, &["RETURN", "RETURNS", "REFUND", "EXCHANGE"]),
        (Intent::Shipping, &["SHIPPING", "SHIP", "DELIVERY", "DELIVER"]),
        (Intent::Order, &["ORDER", "ORDERS", "PARCEL"]),
        (Intent::Thanks, &["THANKS", "THANK"]),
        (Intent::Greeting, &["HELLO", "HI", "HEY"]),
    ];
    let matched = intents.into_iter().find(|(_, names)| words.iter().any(|word| names.contains(word)));
    matched.map_or(Intent::Unknown, |(intent, _)| intent)
}

fn scripted(intent: &Intent) -> ChatResponse {
    let link = |page: &str| Some(Attachment::Link(format!("https://shop.example/help/{page}")));
    match intent {
        Intent::WhereIsOrder(_) | Intent::Order => say("What is your order number? It starts with ORDER-.", None),
        Intent::Returns => say("You can send anything back within 30 days.", link("returns")),
        Intent::Shipping => say("Parcels take two to four working days.", link("shipping")),
        Intent::Greeting => say("Hello! What can I do for you?", None),
        Intent::Thanks => say("You're welcome.", None),
        Intent::Unknown => say("I can help with orders, shipping and returns. What do you need?", link("contact")),
    }
}

/// Describes an order's status as a phrase that completes the sentence "Your order ...".
fn progress(order: &Order) -> String {
    let tracking_id = order.tracking_id.as_deref().unwrap_or("unknown");
    match order.status() {
        OrderStatus::Unspecified => "is in an unknown state".to_owned(),
        OrderStatus::Placed => "has been placed".to_owned(),
        OrderStatus::Paid => "has been paid and will be packed next".to_owned(),
        OrderStatus::Packed => "has been packed and is waiting for the carrier".to_owned(),
        OrderStatus::Shipped => format!("has been shipped as parcel {tracking_id}"),
        OrderStatus::Delivered => format!("has been delivered as parcel {tracking_id}"),
    }
}

fn say(text: impl Into<String>, attachment: Option<Attachment>) -> ChatResponse {
    ChatResponse { text: text.into(), attachment }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_order_number_is_found_in_any_sentence() {
        for text in ["where is my order ORDER-1A-000001?", "(order-1a-000001) hello, returns"] {
            assert_eq!(classify(text), Intent::WhereIsOrder("ORDER-1A-000001".into()), "{text}");
        }
    }

    #[test]
    fn keywords_match_whole_words_only() {
        for (text, intent) in [
            ("Hi!", Intent::Greeting),
            ("this", Intent::Unknown),
            ("Where's my parcel?", Intent::Order),
            ("thanks for the fast delivery", Intent::Shipping),
            ("Can I return it?", Intent::Returns),
            ("", Intent::Unknown),
        ] {
            assert_eq!(classify(text), intent, "{text}");
        }
    }
}
