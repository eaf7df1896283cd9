struct Shop;

#[outpost::service]
impl Shop {
    pub async fn name(&self) -> &str { // here
        "shop"
    }
}

fn main() {}
