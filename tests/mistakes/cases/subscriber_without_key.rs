use outpost::prelude::*;

struct Shop;

#[outpost::service]
impl Shop {
    #[subscribe] // here
    pub async fn on_sold(&self, _: &mut Entity<u32>, _event: String) {}
}

fn main() {}
