use outpost::prelude::*;

struct Shop;

#[outpost::service]
impl Shop {
    pub async fn price(&self) -> u64 {
        700
    }

    pub async fn priced(&self, _: &mut Entity<u32>, _reply: Reply<ShopPriceArgs, String>) {} // here
}

fn main() {}
