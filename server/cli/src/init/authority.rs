//! The cluster's private certificate authority (CA). All keys are ECDSA P-256.
//!
//! Invariant: the CA's name follows from its key, so the key alone can sign further certificates.

use jiff::tz::TimeZone;
use jiff::{SignedDuration, Timestamp};
use qiang_consumers::program::Failure;
use qiang_node::auth::SHARED_NAME;
use rcgen::{
    BasicConstraints, CertificateParams, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair,
    KeyUsagePurpose, date_time_ymd,
};
use ring::digest::{SHA256, digest};

use super::machine::Host;

const AUTHORITY_DAYS: i64 = 3650;

/// Some clients reject a certificate that is valid for more than 825 days.
const NODE_DAYS: i64 = 730;

pub(super) struct Authority(KeyPair);

impl Authority {
    pub(super) fn new(key: KeyPair) -> Self {
        Authority(key)
    }

    /// The CA's own certificate, in PEM form.
    pub(super) fn certificate(&self) -> Result<String, Failure> {
        Ok(self.params().self_signed(&self.0).map_err(|error| failed(&error))?.pem())
    }

    /// A node's certificate, in PEM form. It serves clients, and both sides of a peer connection.
    pub(super) fn issue(&self, host: &Host, key: &KeyPair) -> Result<String, Failure> {
        let mut params = CertificateParams::new([host.to_string(), SHARED_NAME.to_owned()])
            .map_err(|error| failed(&error))?;

        describe(&mut params, host.to_string(), NODE_DAYS);
        params.is_ca = IsCa::ExplicitNoCa;
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        params.extended_key_usages =
            vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
        params.use_authority_key_identifier_extension = true;

        let certificate = params
            .signed_by(key, &Issuer::new(self.params(), &self.0))
            .map_err(|error| failed(&error))?;
        Ok(certificate.pem())
    }

    fn params(&self) -> CertificateParams {
        let fingerprint = digest(&SHA256, self.0.public_key_raw());
        let name = format!("qiang CA {}", hex::encode(&fingerprint.as_ref()[..4]));

        let mut params = CertificateParams::default();
        describe(&mut params, name, AUTHORITY_DAYS);
        params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
        params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
        params
    }
}

pub(super) fn generate_key() -> Result<KeyPair, Failure> {
    KeyPair::generate().map_err(|error| failed(&error))
}

/// Sets a certificate's name, serial number and validity. It starts yesterday, so that a machine
/// with a slow clock accepts it.
fn describe(params: &mut CertificateParams, name: String, days: i64) {
    let in_days = |days: i64| {
        let at = Timestamp::now() + SignedDuration::from_hours(24 * days);
        let date = at.to_zoned_datetime(TimeZone::UTC).date();
        date_time_ymd(date.year().into(), date.month().unsigned_abs(), date.day().unsigned_abs())
    };

    params.distinguished_name.push(DnType::CommonName, name);
    // The default depends only on the key, and browsers reject a renewal with the same number.
    params.serial_number = Some(rand::random::<u64>().into());
    params.not_before = in_days(-1);
    params.not_after = in_days(days);
}

fn failed(error: &rcgen::Error) -> Failure {
    Failure::Server(format!("cannot create a certificate: {error}"))
}
