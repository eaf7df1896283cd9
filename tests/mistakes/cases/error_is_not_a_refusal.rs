struct Shop;

#[outpost::service]
impl Shop {
    pub async fn add(&self) -> Result<(), std::io::Error> { // here
        Ok(())
    }
}

fn main() {}
