//! Signs requests. The file of secrets is read again while the sink runs, so a rotation needs no
//! restart.
//!
//! Invariant: there is always a key. An unusable file leaves the previous keys in use.

use std::path::{Path, PathBuf};
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use qiang_api::secret_file;
use ring::hmac;

use crate::program::Failure;
use crate::program::terminal::print_warning;

const SECRET_PREFIX: &str = "whsec_";

const SECRET_VARIABLE: &str = "QIANG_WEBHOOK_SECRET";

/// The file is read before a request if the last read is older than this.
const FRESH_FOR: Duration = Duration::from_secs(1);

pub(super) struct Signer {
    /// The file to read again.
    file: Option<PathBuf>,
    secrets: Mutex<Secrets>,
}

struct Secrets {
    keys: Vec<hmac::Key>,
    read_at: Instant,
    /// Whether the last read has failed, which is logged only once.
    is_outdated: bool,
}

impl Signer {
    /// Reads the secrets from a file, or else from the environment.
    pub(super) fn new(file: Option<&Path>) -> Result<Self, Failure> {
        let secrets =
            Secrets { keys: read_keys(file)?, read_at: Instant::now(), is_outdated: false };
        // A pipe, as in `<(command)`, can be read only once.
        let file = file.filter(|path| path.is_file()).map(Path::to_owned);
        Ok(Signer { file, secrets: Mutex::new(secrets) })
    }

    /// The value of the `webhook-signature` header, with one signature per key.
    pub(super) fn sign(&self, id: &str, timestamp: i64, body: &str) -> String {
        let mut secrets = self.secrets.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(file) = &self.file
            && secrets.read_at.elapsed() >= FRESH_FOR
        {
            secrets.reload(file);
        }

        let signed = format!("{id}.{timestamp}.{body}");
        let sign = |key| BASE64_STANDARD.encode(hmac::sign(key, signed.as_bytes()));
        secrets.keys.iter().map(|key| format!("v1,{}", sign(key))).collect::<Vec<_>>().join(" ")
    }
}

impl Secrets {
    fn reload(&mut self, file: &Path) {
        let read = read_keys(Some(file));
        let was_outdated = std::mem::replace(&mut self.is_outdated, read.is_err());
        self.read_at = Instant::now();

        match read {
            Ok(keys) => self.keys = keys,
            Err(_) if was_outdated => {}
            Err(failure) => print_warning(format_args!(
                "cannot reload the secrets, so the previous ones stay in use: {failure}"
            )),
        }
    }
}

fn read_keys(file: Option<&Path>) -> Result<Vec<hmac::Key>, Failure> {
    let text = match file {
        Some(path) => secret_file::read(path).map_err(|error| {
            Failure::Usage(format!("cannot read secrets from {}: {error}", path.display()))
        })?,
        None => std::env::var(SECRET_VARIABLE).unwrap_or_default(),
    };

    let key = |secret: &str| {
        BASE64_STANDARD
            .decode(secret.trim_prefix(SECRET_PREFIX))
            .ok()
            .filter(|bytes| bytes.len() >= 24)
            .map(|bytes| hmac::Key::new(hmac::HMAC_SHA256, &bytes))
    };

    let keys: Option<Vec<hmac::Key>> = text.split_whitespace().map(key).collect();
    keys.filter(|keys| !keys.is_empty()).ok_or_else(|| {
        Failure::Usage(format!(
            "a secret is needed in {SECRET_VARIABLE} or --secret-file: {SECRET_PREFIX} and 24 bytes or more in base64, such as {SECRET_PREFIX}$(openssl rand -base64 32)"
        ))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_signature_matches_the_standards_example_also_after_the_file_was_emptied() {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, "whsec_MfKQ9r8GKYqrTwjUPD8ILPZIo2LaLaSw").unwrap();
        let signer = Signer::new(Some(file.path())).unwrap();
        std::fs::write(&file, "").unwrap();
        signer.secrets.lock().unwrap().reload(file.path());

        let id = "msg_p5jXN8AQM9LWM0D4loKWxJek";
        assert_eq!(
            signer.sign(id, 1_614_265_330, r#"{"test": 2432232314}"#),
            "v1,g0hM9SsE+OTPJTGt/tmIKtSyZlE3uFJELVlNIOLJ1OE="
        );
    }
}
