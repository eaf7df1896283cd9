//! The `ca` command: a minimal certificate authority for local clusters and for operators who don't have their own.

mod revoke;

use std::{
    fs, io,
    path::{Path, PathBuf},
    time::{Duration, SystemTime},
};

use outpost_identity::{
    Identity, Role,
    keyring::{self, GossipKey},
};
use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair,
    KeyUsagePurpose, SanType,
};
use revoke::RevocationList;
use x509_parser::{extensions::GeneralName, pem::parse_x509_pem};

use crate::{
    args::ca::{CaCommand, CaInitArgs, CaIssueArgs},
    error::{CliError, authority::CaError},
    files,
    output::Output,
};

/// How far to backdate certificates, to tolerate clock skew between machines.
const BACKDATE: Duration = Duration::from_secs(5 * 60);
const DAY: Duration = Duration::from_secs(24 * 60 * 60);

/// Returns a closure that attaches `path` to an I/O error.
fn file_error(path: &Path) -> impl Fn(io::Error) -> CaError + '_ {
    |error| CaError::File { path: path.to_owned(), problem: error.to_string() }
}

/// A certificate authority whose files are stored in a directory.
#[derive(Debug)]
pub(crate) struct CertificateAuthority {
    dir: PathBuf,
    domain: String,
    issuer: Issuer<'static, KeyPair>,
}

impl CertificateAuthority {
    /// Returns the path of the CA certificate.
    pub(crate) fn certificate_path(dir: &Path) -> PathBuf {
        dir.join("ca.pem")
    }

    /// Returns the path of the gossip keyring.
    pub(crate) fn gossip_keys(dir: &Path) -> PathBuf {
        dir.join("gossip.keys")
    }

    fn key(dir: &Path) -> PathBuf {
        dir.join("ca.key")
    }

    /// Creates a new CA and a gossip key in `dir`. Fails if any of the files already exists.
    pub(crate) fn init(dir: &Path, domain: &str, days: u32) -> Result<(), CaError> {
        // Validate the domain by parsing a dummy identity that contains it.
        let name = format!("spiffe://{domain}/outpost/a/node/a");
        name.parse::<Identity>().map_err(|_| {
            CaError::Name(format!(
                "invalid trust domain `{domain}`: only lowercase letters, digits, hyphens, dots and underscores are \
                 allowed"
            ))
        })?;
        files::dir(dir).map_err(file_error(dir))?;
        let certificate = Self::certificate_path(dir);
        let key = Self::key(dir);
        let gossip = Self::gossip_keys(dir);
        for path in [&certificate, &key, &gossip] {
            if path.exists() {
                return Err(CaError::Exists(path.clone()));
            }
        }
        let mut params = CertificateParams::default();
        // Include a random number in the subject so that two CAs for the same domain can be told apart.
        let number = rand::random::<u32>();
        params.distinguished_name = common_name(&format!("Outpost authority {number:08x} of {domain}"));
        // A path length of 0 means that this CA cannot issue intermediate CAs.
        params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
        params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
        params.subject_alt_names = vec![SanType::URI(format!("spiffe://{domain}").try_into()?)];
        set_validity(&mut params, days);
        let signing = KeyPair::generate()?;
        let cert = params.self_signed(&signing)?;
        let secret = GossipKey::new(rand::random());
        // Write the certificate last, because `open` takes its presence to mean that the CA exists.
        create(&gossip, keyring::render(&[secret]).as_bytes())?;
        create(&key, signing.serialize_pem().as_bytes())?;
        create(&certificate, cert.pem().as_bytes())
    }

    /// Loads the CA that [`Self::init`] created in `dir`.
    pub(crate) fn open(dir: &Path) -> Result<Self, CaError> {
        let certificate = Self::certificate_path(dir);
        let key = Self::key(dir);
        if !certificate.exists() {
            return Err(CaError::Missing(dir.to_owned()));
        }
        let pem = fs::read_to_string(&certificate).map_err(file_error(&certificate))?;
        let domain = domain(&pem).map_err(|problem| CaError::File { path: certificate.clone(), problem })?;
        let secret = fs::read_to_string(&key).map_err(file_error(&key))?;
        let signing = KeyPair::from_pem(&secret)
            .map_err(|error| CaError::File { path: key.clone(), problem: error.to_string() })?;
        let issuer = Issuer::from_ca_cert_pem(&pem, signing)
            .map_err(|error| CaError::File { path: certificate, problem: error.to_string() })?;
        Ok(Self { dir: dir.to_owned(), domain, issuer })
    }

    /// Issues a certificate for `role` in `cluster`.
    ///
    /// An existing private key is reused, so that a renewal atomically replaces a single file. A new key is generated
    /// only if the old one has been revoked. Serial numbers are derived from the key, which means that revoking a
    /// stolen key covers every certificate ever issued for it.
    ///
    /// # Errors
    /// Returns an error if the name is invalid or already in use, or if a file cannot be read or written.
    pub(crate) fn issue(&self, cluster: &str, role: Role, days: u32) -> Result<IssuedCertificate, CaError> {
        let name = match &role {
            Role::Node(name) | Role::Operator(name) => name.clone(),
        };
        let identity = Identity { domain: self.domain.clone(), cluster: cluster.to_owned(), role };
        let uri = identity.to_string();
        // The URI must round-trip to the same identity, and the new files must not overwrite `ca.pem` or `crl.pem`.
        let taken = ["ca", "crl"].iter().any(|own| name.eq_ignore_ascii_case(own));
        if uri.parse() != Ok(identity) || taken {
            return Err(CaError::Name(format!(
                "invalid or reserved certificate name `{uri}`; choose a different name"
            )));
        }
        let issued = IssuedCertificate {
            certificate: self.dir.join(format!("{name}.pem")),
            key: self.dir.join(format!("{name}.key")),
            name: uri.clone(),
        };
        // Don't overwrite the certificate of an identity that has the same name but a different cluster or role.
        if let Ok(pem) = fs::read_to_string(&issued.certificate)
            && let Some(other) = uri_of(&pem).filter(|other| *other != issued.name)
        {
            let path = issued.certificate.display();
            return Err(CaError::Name(format!(
                "`{path}` already contains a certificate for {other}; choose a different name, or a different \
                 directory with --dir"
            )));
        }
        let revoked = RevocationList::read(&self.dir)?;
        let mut pair = match fs::read_to_string(&issued.key) {
            Ok(pem) => KeyPair::from_pem(&pem)
                .map_err(|error| CaError::File { path: issued.key.clone(), problem: error.to_string() })?,
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                let pair = KeyPair::generate()?;
                create(&issued.key, pair.serialize_pem().as_bytes())?;
                pair
            }
            Err(error) => return Err(file_error(&issued.key)(error)),
        };
        let mut params = CertificateParams::default();
        params.distinguished_name = common_name(&name);
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        // Nodes both accept and open connections with the same certificate.
        params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
        params.subject_alt_names = vec![SanType::URI(uri.try_into()?)];
        params.use_authority_key_identifier_extension = true;
        set_validity(&mut params, days);
        let mut cert = params.signed_by(&pair, &self.issuer)?;
        // rcgen derives the serial number from the key, so we sign first and then check whether that serial is revoked.
        let serial = revoke::serial(&cert.pem());
        let serial = serial.map_err(|problem| CaError::File { path: issued.certificate.clone(), problem })?;
        if revoked.contains(&serial) {
            pair = KeyPair::generate()?;
            cert = params.signed_by(&pair, &self.issuer)?;
            files::replace(&issued.key, pair.serialize_pem().as_bytes()).map_err(file_error(&issued.key))?;
        }
        files::replace(&issued.certificate, cert.pem().as_bytes()).map_err(file_error(&issued.certificate))?;
        Ok(issued)
    }
}

/// The file paths and identity of a newly issued certificate.
#[derive(Debug)]
pub(crate) struct IssuedCertificate {
    pub(crate) certificate: PathBuf,
    pub(crate) key: PathBuf,
    pub(crate) name: String,
}

fn common_name(name: &str) -> DistinguishedName {
    let mut names = DistinguishedName::new();
    names.push(DnType::CommonName, name);
    names
}

/// Sets the validity period to end `days` days from now.
fn set_validity(params: &mut CertificateParams, days: u32) {
    #[expect(clippy::disallowed_methods, reason = "certificate validity uses wall-clock time")]
    let now = SystemTime::now();
    params.not_before = (now - BACKDATE).into();
    params.not_after = (now + DAY * days).into();
}

/// Extracts the trust domain from the SPIFFE URI in a CA certificate (X509-SVID.md, section 3.2).
fn domain(pem: &str) -> Result<String, String> {
    let uri = uri_of(pem);
    let domain = uri.as_deref().and_then(|uri| uri.strip_prefix("spiffe://"));
    domain
        .map(str::to_owned)
        .ok_or_else(|| "CA certificate has no SPIFFE trust domain; create the CA with `outpost ca init`".to_owned())
}

/// Returns the first URI among a certificate's subject alternative names.
fn uri_of(pem: &str) -> Option<String> {
    let (_, pem) = parse_x509_pem(pem.as_bytes()).ok()?;
    let certificate = pem.parse_x509().ok()?;
    let names = certificate.subject_alternative_name().ok().flatten()?;
    names.value.general_names.iter().find_map(|name| match name {
        GeneralName::URI(uri) => Some((*uri).to_owned()),
        _ => None,
    })
}

/// Creates a file that is readable only by its owner, failing if it already exists.
fn create(path: &Path, content: &[u8]) -> Result<(), CaError> {
    files::create(path, content).map_err(file_error(path))
}

pub(crate) async fn run(command: &CaCommand, out: &mut Output) -> Result<(), CliError> {
    match command {
        CaCommand::Init(CaInitArgs { dir, domain, days }) => {
            CertificateAuthority::init(dir, domain, *days)?;
            let paths = [
                CertificateAuthority::certificate_path(dir),
                CertificateAuthority::key(dir),
                CertificateAuthority::gossip_keys(dir),
            ];
            for (path, what) in paths.iter().zip([
                "CA certificate",
                "CA private key (keep secret)",
                "gossip encryption key (keep secret)",
            ]) {
                out.print(&format!("{}  {what}", path.display())).await?;
            }
        }
        CaCommand::Issue(CaIssueArgs { nodes, operator, cluster, dir, days }) => {
            let authority = CertificateAuthority::open(dir)?;
            let roles = nodes.iter().cloned().map(Role::Node).chain(operator.iter().cloned().map(Role::Operator));
            for role in roles {
                let issued = authority.issue(cluster, role, *days)?;
                let certificate = issued.certificate.display();
                let key = issued.key.display();
                out.print(&format!("{certificate}  {key}  {}", issued.name)).await?;
            }
        }
        CaCommand::Revoke(args) => revoke::run(args, out).await?,
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt as _;

    use outpost_identity::mutual::{Credentials, CredentialsError};

    use super::*;

    fn now() -> Duration {
        #[expect(clippy::disallowed_methods, reason = "certificate validity uses wall-clock time")]
        let now = SystemTime::now();
        now.duration_since(SystemTime::UNIX_EPOCH).unwrap()
    }

    fn read(issued: &IssuedCertificate, dir: &Path, at: Duration) -> Result<Credentials, CredentialsError> {
        let [certificate, key, authorities] =
            [issued.certificate.clone(), issued.key.clone(), CertificateAuthority::certificate_path(dir)]
                .map(|path| fs::read(path).unwrap());
        Credentials::from_pem(&certificate, &key, &authorities, at)
    }

    #[test]
    fn issued_certificate_is_trusted_until_it_expires() {
        let temp = tempfile::tempdir().unwrap();
        let dir = temp.path().join("trust");
        CertificateAuthority::init(&dir, "example.org", 2).unwrap();
        let authority = CertificateAuthority::open(&dir).unwrap();
        let issued = authority.issue("shop", Role::Node("node-1".to_owned()), 1).unwrap();
        let credentials = read(&issued, &dir, now()).unwrap();
        assert_eq!(credentials.identity.to_string(), "spiffe://example.org/outpost/shop/node/node-1");
        assert!(credentials.expires > now() && credentials.renew < credentials.expires);
        let expired = read(&issued, &dir, now() + 2 * DAY).unwrap_err();
        assert!(expired.problem.contains("expired"), "{expired}");
        let keys = fs::read_to_string(CertificateAuthority::gossip_keys(&dir)).unwrap();
        assert_eq!(keyring::parse(&keys).unwrap().len(), 1);
        for path in [issued.key, CertificateAuthority::key(&dir), CertificateAuthority::gossip_keys(&dir)] {
            assert_eq!(path.metadata().unwrap().permissions().mode() & 0o777, 0o600, "{}", path.display());
        }
    }

    #[test]
    fn renewed_certificate_keeps_its_key() {
        let dir = tempfile::tempdir().unwrap();
        CertificateAuthority::init(dir.path(), "example.org", 2).unwrap();
        let authority = CertificateAuthority::open(dir.path()).unwrap();
        let role = || Role::Operator("alice".to_owned());
        let first = authority.issue("shop", role(), 1).unwrap();
        let before = [&first.certificate, &first.key].map(|path| fs::read(path).unwrap());
        let again = authority.issue("shop", role(), 1).unwrap();
        assert_ne!(fs::read(&again.certificate).unwrap(), before[0]);
        assert_eq!(fs::read(&again.key).unwrap(), before[1]);
        read(&again, dir.path(), now()).unwrap();
    }

    #[test]
    fn certificate_from_another_ca_is_rejected() {
        let temp = tempfile::tempdir().unwrap();
        let [ours, theirs] = ["ours", "theirs"].map(|name| temp.path().join(name));
        for dir in [&ours, &theirs] {
            CertificateAuthority::init(dir, "example.org", 2).unwrap();
        }
        let issued =
            CertificateAuthority::open(&theirs).unwrap().issue("shop", Role::Node("node-1".to_owned()), 1).unwrap();
        let foreign = read(&issued, &ours, now()).unwrap_err();
        assert!(foreign.problem.contains("trusted CA"), "{foreign}");
    }

    #[test]
    fn crl_accumulates_entries_and_revoked_certificates_are_rejected() {
        let temp = tempfile::tempdir().unwrap();
        let dir = temp.path();
        CertificateAuthority::init(dir, "example.org", 2).unwrap();
        let authority = CertificateAuthority::open(dir).unwrap();
        let [first, second, third] =
            ["node-1", "node-2", "node-3"].map(|name| authority.issue("shop", Role::Node(name.to_owned()), 1).unwrap());
        let read = |issued: &IssuedCertificate| {
            let [certificate, key, authorities, lists] = [
                issued.certificate.clone(),
                issued.key.clone(),
                CertificateAuthority::certificate_path(dir),
                RevocationList::path(dir),
            ]
            .map(|path| fs::read(path).unwrap());
            Credentials::with_revocations(&certificate, &key, &authorities, Some(&lists), now())
        };
        let names = |names: &[&str]| names.iter().map(ToString::to_string).collect::<Vec<_>>();

        // An empty CRL lets operators configure `trust.crl` before anything has been revoked.
        let empty = authority.revoke(&[], 30).unwrap();
        assert_eq!((empty.number, empty.entries), (1, 0));
        for issued in [&first, &second, &third] {
            read(issued).unwrap();
        }
        authority.revoke(&names(&["node-1"]), 30).unwrap();
        // Revoke one certificate by file path. Existing entries must be preserved.
        let file = second.certificate.display().to_string();
        let list = authority.revoke(&names(&[&file, "node-1"]), 60).unwrap();
        assert_eq!((list.number, list.entries), (3, 2));
        assert_eq!(list.requested.iter().map(|requested| requested.was_revoked).collect::<Vec<_>>(), [false, true]);
        for issued in [&first, &second] {
            assert!(read(issued).unwrap_err().problem.contains("revoked"));
        }
        let due = read(&third).unwrap().crl_next_update().unwrap();
        assert!(due > now() + 59 * DAY && due < now() + 61 * DAY);

        // Reissuing a revoked certificate generates a new key.
        let before = fs::read(&first.key).unwrap();
        let again = authority.issue("shop", Role::Node("node-1".to_owned()), 1).unwrap();
        assert_ne!(fs::read(&again.key).unwrap(), before);
        read(&again).unwrap();
        fs::write(&again.key, &before).unwrap();
        fs::remove_file(&again.certificate).unwrap();
        read(&authority.issue("shop", Role::Node("node-1".to_owned()), 1).unwrap()).unwrap();
    }

    /// A key may have been stolen before its latest renewal, so revocation must also cover older certificates.
    #[test]
    fn all_certificates_of_a_key_are_revoked_together() {
        let dir = tempfile::tempdir().unwrap();
        CertificateAuthority::init(dir.path(), "example.org", 2).unwrap();
        let authority = CertificateAuthority::open(dir.path()).unwrap();
        let [first, second] = [1, 2].map(|days| {
            let issued = authority.issue("shop", Role::Node("node-1".to_owned()), days).unwrap();
            fs::read_to_string(issued.certificate).unwrap()
        });
        assert_ne!(first, second);
        assert_eq!(revoke::serial(&first), revoke::serial(&second));
    }

    #[test]
    fn foreign_or_unreadable_certificate_is_not_revoked() {
        let temp = tempfile::tempdir().unwrap();
        let [ours, theirs] = ["ours", "theirs"].map(|name| temp.path().join(name));
        for dir in [&ours, &theirs] {
            CertificateAuthority::init(dir, "example.org", 2).unwrap();
        }
        let own = CertificateAuthority::open(&ours).unwrap();
        let other = CertificateAuthority::open(&theirs).unwrap();
        own.issue("shop", Role::Node("node-1".to_owned()), 1).unwrap();
        let foreign = other.issue("shop", Role::Node("node-2".to_owned()), 1).unwrap();
        let garbage = ours.join("garbage.pem");
        fs::write(&garbage, "garbage").unwrap();
        for (name, part) in [
            (foreign.certificate.display().to_string(), "was not issued by the CA"),
            ("node-2".to_owned(), "certificate `node-2` not found"),
            ("garbage".to_owned(), "no PEM-encoded certificate"),
            ("ca".to_owned(), "cannot revoke the CA certificate"),
        ] {
            // A single invalid name fails the whole request.
            let error = own.revoke(&["node-1".to_owned(), name], 30).unwrap_err().to_string();
            assert!(error.contains(part), "{part} in {error}");
            assert!(!RevocationList::path(&ours).exists());
        }
        other.revoke(&[], 30).unwrap();
        fs::copy(RevocationList::path(&theirs), RevocationList::path(&ours)).unwrap();
        let error = own.revoke(&["node-1".to_owned()], 30).unwrap_err().to_string();
        assert!(error.contains("crl.pem") && error.contains("trusted CA"), "{error}");
    }

    #[test]
    fn ca_rejects_invalid_and_conflicting_names() {
        let dir = tempfile::tempdir().unwrap();
        let missing = CertificateAuthority::open(dir.path()).unwrap_err().to_string();
        assert!(missing.contains("outpost ca init"), "{missing}");
        assert!(matches!(CertificateAuthority::init(dir.path(), "Example Org", 2), Err(CaError::Name(_))));
        CertificateAuthority::init(dir.path(), "example.org", 2).unwrap();
        assert!(matches!(CertificateAuthority::init(dir.path(), "example.org", 2), Err(CaError::Exists(_))));
        let authority = CertificateAuthority::open(dir.path()).unwrap();
        for role in [
            Role::Node("Node 1".to_owned()),
            Role::Operator("../a".to_owned()),
            Role::Operator("ca".to_owned()),
            Role::Node("crl".to_owned()),
        ] {
            assert!(matches!(authority.issue("shop", role, 1), Err(CaError::Name(_))));
        }
        authority.issue("shop", Role::Node("a".to_owned()), 1).unwrap();
        let taken = authority.issue("bank", Role::Node("a".to_owned()), 1).unwrap_err().to_string();
        assert!(taken.contains("outpost/shop/node/a"), "{taken}");
        assert!(matches!(authority.issue("a/b", Role::Node("a".to_owned()), 1), Err(CaError::Name(_))));
    }
}
