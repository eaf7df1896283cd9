#[derive(Debug)]
struct Item;

struct Shop;

#[outpost::service]
impl Shop {
    pub async fn add(&self, _count: u32, _item: Item) {} // here
}

fn main() {}
