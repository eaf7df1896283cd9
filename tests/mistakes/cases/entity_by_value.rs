use outpost::prelude::*;

struct Shop;

#[outpost::service]
impl Shop {
    pub async fn add(&self, _: Entity<u32>) {} // here
}

fn main() {}
