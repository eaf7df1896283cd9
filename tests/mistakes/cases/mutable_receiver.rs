struct Shop;

#[outpost::service]
impl Shop {
    pub async fn add(&mut self) {} // here
}

fn main() {}
