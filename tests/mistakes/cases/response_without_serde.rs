#[derive(Debug)]
struct Item;

struct Shop;

#[outpost::service]
impl Shop {
    pub async fn get(&self) -> outpost::Result<Item> { // here
        Ok(Item)
    }
}

fn main() {}
