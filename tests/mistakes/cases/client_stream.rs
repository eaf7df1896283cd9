struct Shop;

#[outpost::service]
impl Shop {
    pub async fn add(&self, _items: outpost::Streaming<u32>) {} // here
}

fn main() {}
