use outpost::prelude::*;

#[derive(Dependencies)]
struct Site {
    shop: ShopHandle,
    name: String, // here
}

struct Shop;

#[outpost::service]
impl Shop {
    pub async fn add(&self) {}
}

fn main() {}
