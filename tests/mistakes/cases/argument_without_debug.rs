#[derive(serde::Serialize, serde::Deserialize)]
struct Item;

struct Shop;

#[outpost::service]
impl Shop {
    pub async fn add(&self, _item: Item) {} // here
}

fn main() {}
