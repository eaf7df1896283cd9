use outpost::prelude::*;

#[derive(Debug, thiserror::Error, Refusal)]
#[error("sold out")]
struct SoldOut; // here

struct Shop;

#[outpost::service]
impl Shop {
    pub async fn add(&self) -> Result<(), SoldOut> {
        Ok(())
    }
}

fn main() {}
