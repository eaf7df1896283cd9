//! The `ca revoke` command, which maintains the CA's certificate revocation list (CRL).
//!
//! The CRL is stored in the CA's directory, and each node reads a copy of it from `trust.crl`. Entries are never
//! removed. Each entry is a serial number, which is shared by all certificates for the same key (see
//! [`CertificateAuthority::issue`]).

use std::{
    fs, io,
    path::{Path, PathBuf},
    time::SystemTime,
};

use data_encoding::HEXLOWER;
use outpost_identity::{
    is_segment,
    revocation::{self, RevocationLists},
};
use rcgen::{CertificateRevocationListParams, KeyIdMethod, RevocationReason, RevokedCertParams, SerialNumber};
use serde_json::{Value, json};
use x509_parser::{pem::Pem, x509::ReasonCode};

use super::{CertificateAuthority, DAY, file_error, uri_of};
use crate::{
    args::{ca::CaRevokeArgs, common::DataOutput},
    error::{CliError, authority::CaError},
    files,
    output::Output,
};

/// The contents of a CRL.
#[derive(Debug, Default)]
pub(super) struct RevocationList {
    number: u64,
    entries: Vec<RevokedCertParams>,
}

impl RevocationList {
    pub(super) fn path(dir: &Path) -> PathBuf {
        dir.join("crl.pem")
    }

    /// Reads the CRL in `dir`, treating a missing file as an empty list.
    ///
    /// The signature is verified first, because the entries will be re-signed with this CA's key.
    pub(super) fn read(dir: &Path) -> Result<Self, CaError> {
        let path = Self::path(dir);
        let authority = CertificateAuthority::certificate_path(dir);
        let list = match fs::read(&path) {
            Ok(list) => list,
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Self::default()),
            Err(error) => return Err(file_error(&path)(error)),
        };
        let authority = fs::read(&authority).map_err(file_error(&authority))?;
        let read = RevocationLists::from_pem(&list, &authority).and_then(|_| Self::parse(&list));
        read.map_err(|problem| CaError::File { path, problem })
    }

    fn parse(list: &[u8]) -> Result<Self, String> {
        let blocks: Vec<Pem> =
            Pem::iter_from_buffer(list).collect::<Result<_, _>>().map_err(|error| error.to_string())?;
        let [block] = &blocks[..] else {
            return Err(
                "expected exactly one CRL in the file; any other PEM blocks would be lost when it is rewritten"
                    .to_owned(),
            );
        };
        let (_, list) = x509_parser::parse_x509_crl(&block.contents).map_err(|error| error.to_string())?;
        let number = list.crl_number().map_or(Ok(0), u64::try_from);
        let number = number.map_err(|_| "CRL number is too large to increment".to_owned())?;
        let entries = list.iter_revoked_certificates().map(|entry| RevokedCertParams {
            serial_number: entry.serial().to_bytes_be().into(),
            revocation_time: entry.revocation_date.to_datetime(),
            reason_code: entry.reason_code().and_then(|(_, reason)| revocation_reason(reason)),
            invalidity_date: entry.invalidity_date().map(|(_, date)| date.to_datetime()),
        });
        Ok(Self { number, entries: entries.collect() })
    }

    /// Returns `true` if the CRL contains `serial`, which must not have leading zeros.
    pub(super) fn contains(&self, serial: &[u8]) -> bool {
        self.entries.iter().any(|entry| entry.serial_number.as_ref() == serial)
    }
}

/// Converts a parsed reason code to its `rcgen` equivalent, so that it survives rewriting the CRL.
fn revocation_reason(reason: ReasonCode) -> Option<RevocationReason> {
    Some(match reason {
        ReasonCode::KeyCompromise => RevocationReason::KeyCompromise,
        ReasonCode::CACompromise => RevocationReason::CaCompromise,
        ReasonCode::AffiliationChanged => RevocationReason::AffiliationChanged,
        ReasonCode::Superseded => RevocationReason::Superseded,
        ReasonCode::CessationOfOperation => RevocationReason::CessationOfOperation,
        ReasonCode::CertificateHold => RevocationReason::CertificateHold,
        ReasonCode::PrivilegeWithdrawn => RevocationReason::PrivilegeWithdrawn,
        ReasonCode::AACompromise => RevocationReason::AaCompromise,
        _ => return None,
    })
}

/// A certificate that was passed to `ca revoke`.
#[derive(Debug)]
pub(super) struct Revocation {
    file: PathBuf,
    /// Identity from the certificate's URI, if present.
    name: Option<String>,
    serial: Vec<u8>,
    /// Whether the certificate had already been revoked.
    pub(super) was_revoked: bool,
}

/// Summary of a newly written CRL.
#[derive(Debug)]
pub(super) struct CrlSummary {
    pub(super) number: u64,
    pub(super) entries: usize,
    next_update: SystemTime,
    pub(super) requested: Vec<Revocation>,
}

impl CertificateAuthority {
    /// Revokes the given certificates, each identified by a node name, an operator name or a file path.
    ///
    /// The CRL is replaced atomically, so either all of the certificates are revoked or none are.
    ///
    /// # Errors
    /// Returns an error if a certificate was issued by another CA, or if a file cannot be read or written.
    pub(super) fn revoke(&self, names: &[String], days: u32) -> Result<CrlSummary, CaError> {
        let mut list = RevocationList::read(&self.dir)?;
        #[expect(clippy::disallowed_methods, reason = "CRL timestamps use wall-clock time")]
        let now = SystemTime::now();
        let mut requested = Vec::new();
        for name in names {
            let (file, certificate, serial) = self.find_issued(name)?;
            let was_revoked = list.contains(&serial);
            if !was_revoked {
                list.entries.push(RevokedCertParams {
                    serial_number: SerialNumber::from_slice(&serial),
                    revocation_time: now.into(),
                    reason_code: None,
                    invalidity_date: None,
                });
            }
            requested.push(Revocation { file, name: uri_of(&certificate), serial, was_revoked });
        }
        let path = RevocationList::path(&self.dir);
        let number = list.number.checked_add(1).ok_or_else(|| CaError::File {
            path: path.clone(),
            problem: "CRL number is too large to increment".to_owned(),
        })?;
        let entries = list.entries.len();
        let next_update = now + DAY * days;
        let list = CertificateRevocationListParams {
            this_update: now.into(),
            next_update: next_update.into(),
            crl_number: SerialNumber::from(number),
            issuing_distribution_point: None,
            revoked_certs: list.entries,
            key_identifier_method: KeyIdMethod::Sha256,
        };
        let list = list.signed_by(&self.issuer)?.pem()?;
        files::replace(&path, list.as_bytes()).map_err(file_error(&path))?;
        Ok(CrlSummary { number, entries, next_update, requested })
    }

    /// Looks up a certificate issued by this CA, and returns its path, PEM text and serial number.
    fn find_issued(&self, name: &str) -> Result<(PathBuf, String, Vec<u8>), CaError> {
        // A name takes precedence over a file with the same name in the working directory.
        let here = self.dir.join(format!("{name}.pem"));
        let path = match is_segment(name) && here.exists() {
            true => here,
            false => PathBuf::from(name),
        };
        if !path.exists() {
            let dir = self.dir.display();
            return Err(CaError::Name(format!(
                "certificate `{name}` not found in `{dir}`, and no file exists at that path"
            )));
        }
        let file = |problem: &str| CaError::File { path: path.clone(), problem: problem.to_owned() };
        let certificate = fs::read_to_string(&path).map_err(file_error(&path))?;
        let authority = Self::certificate_path(&self.dir);
        let authority = fs::read_to_string(&authority).map_err(file_error(&authority))?;
        let signed = revocation::has_signed(authority.as_bytes(), certificate.as_bytes());
        if !signed.map_err(|problem| file(&problem))? {
            let dir = self.dir.display();
            return Err(file(&format!("cannot revoke a certificate that was not issued by the CA in `{dir}`")));
        }
        let serial = serial(&certificate).map_err(|problem| file(&problem))?;
        if serial == self::serial(&authority).map_err(|problem| file(&problem))? {
            return Err(file(
                "cannot revoke the CA certificate itself; remove it from `trust.ca` on every node instead",
            ));
        }
        Ok((path, certificate, serial))
    }
}

/// Returns the serial number of a certificate, without leading zeros.
pub(super) fn serial(pem: &str) -> Result<Vec<u8>, String> {
    let (_, pem) = x509_parser::pem::parse_x509_pem(pem.as_bytes()).map_err(|error| error.to_string())?;
    let certificate = pem.parse_x509().map_err(|error| error.to_string())?;
    Ok(certificate.serial.to_bytes_be())
}

pub(super) async fn run(args: &CaRevokeArgs, out: &mut Output) -> Result<(), CliError> {
    let CaRevokeArgs { names, dir, days, output } = args;
    let written = CertificateAuthority::open(dir)?.revoke(names, *days)?;
    let path = RevocationList::path(dir);
    let until = humantime::format_rfc3339_seconds(written.next_update).to_string();
    if *output == DataOutput::Json {
        let revoked = written.requested.iter().map(|Revocation { file, name, serial, was_revoked }| {
            json!({ "file": file, "name": name, "serial": HEXLOWER.encode(serial), "was_revoked": was_revoked })
        });
        let number = written.number;
        let entries = written.entries;
        let revoked: Vec<Value> = revoked.collect();
        let list =
            json!({ "list": path, "number": number, "entries": entries, "next_update": until, "revoked": revoked });
        return out.print_json(&list).await;
    }
    for Revocation { file, name, was_revoked, .. } in &written.requested {
        let name = name.as_deref().unwrap_or_default();
        let what = if *was_revoked { "already revoked" } else { "revoked" };
        out.print(&format!("{}  {name}  {what}", file.display())).await?;
    }
    let CrlSummary { number, entries, .. } = written;
    out.print(&format!("{}  CRL number {number}, {entries} revoked, renew by {until}", path.display())).await
}
