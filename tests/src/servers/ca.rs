//! A certificate authority (CA) for one test, and a node certificate signed by it.
//!
//! Invariant: its files are deleted on drop, and no CA trusts another CA's certificates.

use rcgen::{
    BasicConstraints, CertificateParams, CertifiedIssuer, DnType, IsCa, KeyPair, date_time_ymd,
};
use std::fs;
use std::sync::Arc;
use tempfile::TempDir;
use tokio_rustls::rustls::pki_types::CertificateDer;
use tokio_rustls::rustls::pki_types::pem::PemObject;
use tokio_rustls::rustls::{ClientConfig, ClientConnection, RootCertStore};

/// A CA with three files. `authority.pem` is its own certificate. `node.pem` and `node.key` are the
/// certificate and key of a server.
#[derive(Debug)]
pub struct TestCa(TempDir);

impl TestCa {
    /// Creates a CA whose node certificate is valid for 127.0.0.1.
    pub fn new() -> Self {
        Self::for_host("127.0.0.1", 4000)
    }

    /// Creates a CA whose node certificate is for `host` and expires on 1 January of `until_year`.
    pub fn for_host(host: &str, until_year: i32) -> Self {
        let home = TempDir::with_prefix("qiang-test-").expect("a temporary directory");
        let key = || KeyPair::generate().expect("a key");

        let mut params = CertificateParams::default();
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        // OpenSSL treats a certificate as self-signed if its issuer has the same name, so the CA
        // needs a name of its own.
        let name = &mut params.distinguished_name;
        name.push(DnType::CommonName, "qiang test CA");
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
        TestCa(home)
    }

    /// A TLS client session that trusts this CA and expects the host 127.0.0.1.
    pub(crate) fn client_session(&self) -> ClientConnection {
        let authority = CertificateDer::from_pem_file(self.file("authority.pem"));
        let mut roots = RootCertStore::empty();
        let added = roots.add(authority.expect("the CA's certificate"));
        added.expect("a valid certificate");
        #[expect(deprecated, reason = "it selects the only provider that is compiled")]
        let config = ClientConfig::builder().with_root_certificates(roots);
        let host = "127.0.0.1".try_into().expect("an address");
        ClientConnection::new(Arc::new(config.with_no_client_auth()), host).expect("a session")
    }

    /// The path of one of the three files.
    #[track_caller]
    pub fn file(&self, name: &str) -> String {
        let path = self.0.path().join(name);
        path.to_str().expect("a UTF-8 path").to_owned()
    }
}

impl Default for TestCa {
    fn default() -> Self {
        Self::new()
    }
}
