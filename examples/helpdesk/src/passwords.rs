//! The `passwords` module. Hashing is slow by design, so it runs on a thread of its own.

use argon2::{Argon2, Params, PasswordHasher as _, PasswordVerifier as _};
use outpost::Budget;
use outpost::prelude::*;

/// Memory for one hash in a single pass, as OWASP recommends. Blocks over 32 MiB also go back to
/// the operating system, while glibc 2.36 lets those of argon2 0.6.0's default size pile up.
const MEMORY_KIB: u32 = 46 * 1024;

pub fn module() -> Module {
    Module::service("passwords", || Passwords).budget(Budget::new().threads(1))
}

struct Passwords;

#[outpost::service]
impl Passwords {
    #[idempotent]
    pub async fn hash(&self, password: String) -> outpost::Result<String> {
        let params = Params::new(MEMORY_KIB, 1, 1, None)?;
        let hash = Argon2::from(params).hash_password(password.as_bytes())?;
        Ok(hash.to_string())
    }

    #[idempotent]
    pub async fn verify(&self, password: String, hash: String) -> bool {
        Argon2::default()
            .verify_password(password.as_bytes(), hash.as_str())
            .is_ok()
    }
}
