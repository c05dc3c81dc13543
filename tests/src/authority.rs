//! An authority of a test's own, and the certificate that it gives to nodes.
//!
//! Invariant: its files are gone with it, and no two authorities vouch for each other's nodes.

use rcgen::{
    BasicConstraints, CertificateParams, CertifiedIssuer, DnType, IsCa, KeyPair, date_time_ymd,
};
use std::fs;
use tempfile::TempDir;

/// An authority with three files: `authority.pem`, its own certificate; `node.pem` and `node.key`,
/// those of whatever runs at 127.0.0.1.
#[derive(Debug)]
pub struct Authority(TempDir);

impl Authority {
    /// A new one.
    pub fn new() -> Self {
        Self::issuing("127.0.0.1", 4000)
    }

    /// One whose certificate is for another host, or expires at the start of this year.
    pub fn issuing(host: &str, until_year: i32) -> Self {
        let home = TempDir::with_prefix("qiang-test-").expect("a temporary directory");
        let key = || KeyPair::generate().expect("a key");
        let mut params = CertificateParams::default();
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        // OpenSSL takes a certificate whose issuer has its own name for one that vouches for
        // itself.
        let name = &mut params.distinguished_name;
        name.push(DnType::CommonName, "an authority of tests");
        let authority = CertifiedIssuer::self_signed(params, key()).expect("an authority");
        let own = key();
        let mut params = CertificateParams::new([host.to_owned()]).expect("a host");
        params.not_after = date_time_ymd(until_year, 1, 1);
        let certificate = params.signed_by(&own, &authority).expect("a certificate");
        let write = |name: &str, text: String| {
            fs::write(home.path().join(name), text).expect("a file in the test's directory");
        };
        write("authority.pem", authority.pem());
        write("node.pem", certificate.pem());
        write("node.key", own.serialize_pem());
        Authority(home)
    }

    /// The path of one of its files.
    #[track_caller]
    pub fn file(&self, name: &str) -> String {
        let path = self.0.path().join(name);
        path.to_str().expect("a path that is text").to_owned()
    }
}

impl Default for Authority {
    fn default() -> Self {
        Self::new()
    }
}
