use outpost::prelude::*;

struct Shop;

#[outpost::service]
impl Shop {
    pub async fn add(&self, _: &mut Entity<u32>) {}

    pub async fn get(&self, _: &Entity<String>) {} // here
}

fn main() {}
