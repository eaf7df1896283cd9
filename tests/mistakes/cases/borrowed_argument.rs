struct Shop;

#[outpost::service]
impl Shop {
    pub async fn add(&self, _name: &str) {} // here

    pub async fn clear(&self) {}
}

// The block and the rest of the service are still there.
async fn _call(shop: Shop, handle: ShopHandle) {
    shop.add("mug").await;
    let _ = handle.clear().await;
}

fn main() {}
