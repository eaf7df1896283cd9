use outpost::prelude::*;

#[derive(Debug, thiserror::Error, serde::Serialize, serde::Deserialize, Refusal)]
#[error("sold out")]
#[refusal(status = 503)] // here
struct SoldOut;

struct Shop;

#[outpost::service]
impl Shop {
    pub async fn add(&self) {}
}

fn main() {}
