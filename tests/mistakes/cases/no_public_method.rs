struct Shop;

#[outpost::service]
impl Shop { // here
    async fn add(&self) {}
}

fn main() {}
