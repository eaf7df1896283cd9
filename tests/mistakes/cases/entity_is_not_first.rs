use outpost::prelude::*;

struct Shop;

#[outpost::service]
impl Shop {
    pub async fn add(&self, _count: u32, _: &mut Entity<u32>) {} // here
}

fn main() {}
