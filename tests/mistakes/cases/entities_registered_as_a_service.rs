use outpost::prelude::*;

struct Shop;

#[outpost::service]
impl Shop {
    pub async fn add(&self, _: &mut Entity<u32>) {}
}

fn main() {
    let _ = Module::service("shop", || Shop); // here
}
