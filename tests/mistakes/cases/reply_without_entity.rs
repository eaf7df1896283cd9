use outpost::prelude::*;

struct Shop;

#[outpost::service]
impl Shop {
    pub async fn price(&self) {}

    pub async fn priced(&self, _reply: Reply<ShopPriceArgs, ()>) {} // here
}

fn main() {}
