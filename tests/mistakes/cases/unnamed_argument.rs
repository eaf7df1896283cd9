struct Shop;

#[outpost::service]
impl Shop {
    pub async fn add(&self, _: u32) {} // here
}

fn main() {}
