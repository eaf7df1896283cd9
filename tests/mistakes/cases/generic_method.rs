struct Shop;

#[outpost::service]
impl Shop {
    pub async fn add<T>(&self, _item: T) {} // here
}

fn main() {}
