use outpost::prelude::*;

#[derive(Clone, serde::Serialize, serde::Deserialize)]
struct Cart;

struct Shop;

#[outpost::service]
impl Shop {
    pub async fn add(&self, _: &mut Entity<Cart>) {} // here
}

fn main() {}
