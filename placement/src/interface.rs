//! Packs the descriptors of a module's services for the log, and names them by a digest.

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

/// The largest size of an unpacked interface, in bytes. It is far above any real size.
const MAX_SIZE: u64 = 64 << 20;

/// The services of a module in one version of the program. Cheap to clone.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Interface {
    /// The compressed descriptors. Uncompressed ones are large, since each service's descriptors hold all their imports.
    packed: Arc<[u8]>,
}

/// The reason why descriptors can't be used.
#[derive(Debug, thiserror::Error)]
pub enum DescriptorError {
    #[error("the descriptors of `{service}` can't be read: {problem}")]
    Damaged { service: String, problem: String },
    #[error("`{0}` is not in its descriptors")]
    Missing(String),
    #[error(transparent)]
    Packed(#[from] io::Error),
}

impl Interface {
    /// Packs encoded descriptors, by the names of their services, and returns their digest as well. Each service's
    /// descriptors hold all their imports. Equal descriptors have equal digests.
    pub fn pack(services: &BTreeMap<&str, &[u8]>) -> (String, Self) {
        let services =
            services.iter().map(|(service, set)| Service { name: (*service).into(), descriptors: set.to_vec() });
        let unpacked = Unpacked { services: services.collect() }.encode_to_vec();
        let digest = HEXLOWER.encode(&Sha256::digest(&unpacked)[..16]);
        let mut packed = ZlibEncoder::new(Vec::new(), Compression::default());
        let written = packed.write_all(&unpacked).and_then(|()| packed.finish());
        let written = written.expect("memory takes all that it is given");
        (digest, Self { packed: written.into() })
    }

    /// Returns the packed size, in bytes.
    pub fn packed_size(&self) -> usize {
        self.packed.len()
    }

    /// Returns the services, so that they can be compared with others.
    ///
    /// # Errors
    /// The descriptors are damaged, or lack something that they name.
    pub fn services(&self) -> Result<Vec<ServiceDescriptor>, DescriptorError> {
        let mut unpacked = Vec::new();
        ZlibDecoder::new(&*self.packed).take(MAX_SIZE).read_to_end(&mut unpacked)?;
        let Unpacked { services } = Unpacked::decode(&*unpacked).map_err(io::Error::other)?;
        let services = services.into_iter().map(|Service { name, descriptors }| {
            let pool = descriptors::decode(&descriptors)
                .map_err(|problem| DescriptorError::Damaged { service: name.clone(), problem })?;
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
