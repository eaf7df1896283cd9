//! Generates messages, servers and handles from the shop's `.proto` files. `protoc` is not required.

fn main() -> Result<(), Box<dyn std::error::Error>> {
    // Orders, sagas and charges are stored as JSON, so these messages need to implement the serde traits.
    let stored = |prost: &mut prost_build::Config| {
        for message in ["Address", "Charge", "Money", "Order", "Purchase", "QuotedItem"] {
            prost.message_attribute(format!(".shop.v1.{message}"), "#[derive(serde::Serialize, serde::Deserialize)]");
        }
    };
    outpost_build::configure().prost(stored).compile(&[
        "proto/shop/state/v1/state.proto",
        "proto/shop/v1/cart.proto",
        "proto/shop/v1/catalog.proto",
        "proto/shop/v1/checkout.proto",
        "proto/shop/v1/money.proto",
        "proto/shop/v1/orders.proto",
        "proto/shop/v1/payment.proto",
        "proto/shop/v1/pricing.proto",
        "proto/shop/v1/recommendations.proto",
        "proto/shop/v1/reviews.proto",
        "proto/shop/v1/saga.proto",
        "proto/shop/v1/shipping.proto",
        "proto/shop/v1/stock.proto",
        "proto/shop/v1/support.proto",
    ])?;
    Ok(())
}
