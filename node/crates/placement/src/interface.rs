//! Compressed, content-addressed service descriptors for storage in the placement log.

use std::{
    collections::BTreeMap,
    io::{self, Read as _, Write as _},
    sync::Arc,
};

use data_encoding::{BASE64, HEXLOWER};
use flate2::{Compression, read::ZlibDecoder, write::ZlibEncoder};
use outpost_proto::{
    cluster::v1::{Interface as Unpacked, interface::Service},
    descriptors,
};
use prost::Message as _;
use prost_reflect::ServiceDescriptor;
use serde::{Deserialize, Deserializer, Serialize, Serializer, de::Error as _};
use sha2::{Digest as _, Sha256};

/// Maximum size of a decompressed interface, in bytes. Real interfaces are far smaller than this.
const MAX_SIZE: u64 = 64 << 20;

/// The services that a module exposes in one version of the program.
///
/// This type is cheap to clone.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Interface {
    /// Descriptors, compressed because each service's descriptor set includes all of its imports.
    packed: Arc<[u8]>,
}

/// Error returned by [`Interface::services`].
#[derive(Debug, thiserror::Error)]
pub enum DescriptorError {
    #[error("failed to decode descriptors for service `{service}`: {problem}")]
    Corrupt { service: String, problem: String },
    #[error("service `{0}` not found in descriptor set")]
    Missing(String),
    #[error(transparent)]
    Packed(#[from] io::Error),
}

impl Interface {
    /// Compresses encoded descriptor sets, keyed by service name, and returns the digest along with the interface.
    ///
    /// Each descriptor set must include all of its imports. Identical descriptors produce the same digest.
    pub fn pack(services: &BTreeMap<&str, &[u8]>) -> (String, Self) {
        let services =
            services.iter().map(|(service, set)| Service { name: (*service).into(), descriptors: set.to_vec() });
        let unpacked = Unpacked { services: services.collect() }.encode_to_vec();
        // Hash the uncompressed bytes so that the digest doesn't depend on the compressor's output.
        let digest = HEXLOWER.encode(&Sha256::digest(&unpacked)[..16]);
        let mut packed = ZlibEncoder::new(Vec::new(), Compression::default());
        let written = packed.write_all(&unpacked).and_then(|()| packed.finish());
        let written = written.expect("writing to a `Vec` cannot fail");
        (digest, Self { packed: written.into() })
    }

    /// Returns the compressed size, in bytes.
    pub fn packed_size(&self) -> usize {
        self.packed.len()
    }

    /// Decompresses and decodes the service descriptors.
    ///
    /// # Errors
    /// Returns an error if the descriptors are corrupt or refer to a definition that they do not contain.
    pub fn services(&self) -> Result<Vec<ServiceDescriptor>, DescriptorError> {
        let mut unpacked = Vec::new();
        ZlibDecoder::new(&*self.packed).take(MAX_SIZE).read_to_end(&mut unpacked)?;
        let Unpacked { services } = Unpacked::decode(&*unpacked).map_err(io::Error::other)?;
        let services = services.into_iter().map(|Service { name, descriptors }| {
            let pool = descriptors::decode(&descriptors)
                .map_err(|problem| DescriptorError::Corrupt { service: name.clone(), problem })?;
            pool.get_service_by_name(&name).ok_or(DescriptorError::Missing(name))
        });
        services.collect()
    }
}

impl Serialize for Interface {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(&BASE64.encode(&self.packed))
    }
}

impl<'de> Deserialize<'de> for Interface {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let text = String::deserialize(deserializer)?;
        let packed = BASE64.decode(text.as_bytes()).map_err(D::Error::custom)?;
        Ok(Self { packed: packed.into() })
    }
}
