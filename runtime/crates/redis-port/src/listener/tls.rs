//! The TLS certificate of the Redis port.
//!
//! The certificate and its private key are read at startup, when they change, and whenever a reload
//! is requested. Each handshake uses the last pair that was loaded successfully, so a failed reload
//! changes nothing. A reload does not affect open connections.

use std::fmt::Display;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use headcount_cluster::NodeId;
use parking_lot::RwLock;
use rustls::ServerConfig;
use rustls::crypto::ring;
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::server::ParsedCertificate;
use tokio_rustls::TlsAcceptor;

use super::validity::Validity;
use crate::store::Condition;
use crate::{SettingError, Settings};

#[derive(Debug)]
pub(crate) struct Tls {
    files: PemFiles,
    loaded: RwLock<Loaded>,
}

#[derive(Debug)]
struct Loaded {
    config: Arc<ServerConfig>,
    chain: Vec<CertificateDer<'static>>,
    validity: Validity,
}

#[derive(Debug)]
struct PemFiles {
    chain: PathBuf,
    key: PathBuf,
}

impl Tls {
    /// Reads the files that the settings name, if any.
    pub(crate) fn load(node: &NodeId, settings: &Settings) -> Result<Option<Self>, SettingError> {
        let Some((chain, key)) = &settings.tls_files else {
            return Ok(None);
        };
        let files = PemFiles {
            chain: chain.clone(),
            key: key.clone(),
        };
        Ok(Some(Self {
            loaded: RwLock::new(files.load(node)?),
            files,
        }))
    }

    /// Reads the files again. After an error, the present certificate stays in use.
    pub(crate) fn reload(&self, node: &NodeId) -> Result<(), SettingError> {
        let loaded = self.files.load(node)?;
        *self.loaded.write() = loaded;
        Ok(())
    }

    pub(crate) fn acceptor(&self) -> TlsAcceptor {
        Arc::clone(&self.loaded.read().config).into()
    }

    /// That of the certificate in use.
    pub(crate) fn validity(&self) -> Validity {
        self.loaded.read().validity
    }

    /// Uses the files if they have another certificate, and returns whether they had. Nobody has
    /// asked for this reload, so it does not replace a valid certificate with one that clients
    /// would reject.
    pub(crate) fn reload_if_changed(&self) -> Result<bool, SettingError> {
        let renewed = self.files.read()?;
        let mut loaded = self.loaded.write();
        if renewed.chain == loaded.chain {
            return Ok(false);
        }
        if let (Some(why), None) = (renewed.why_invalid(), loaded.why_invalid()) {
            let (setting, problem) = ("resp.tls_certificate", "is not valid now");
            return Err(setting_error(setting, &self.files.chain, problem, &why));
        }
        *loaded = renewed;
        Ok(true)
    }
}

impl Loaded {
    fn why_invalid(&self) -> Option<String> {
        let symptom = self.validity.symptom()?;
        (symptom.condition == Condition::CertificateInvalid).then_some(symptom.detail)
    }
}

impl PemFiles {
    /// Accepts an expired certificate, because some clients do not check the dates.
    fn load(&self, node: &NodeId) -> Result<Loaded, SettingError> {
        let loaded = self.read()?;
        if let Some(why) = loaded.why_invalid() {
            tracing::warn!(%node, "the certificate in `resp.tls_certificate` is not valid at this time, so clients will reject it: {why}. \
                Renew {}, or correct this machine's clock", self.chain.display());
        }
        Ok(loaded)
    }

    fn read(&self) -> Result<Loaded, SettingError> {
        let chain = self.read_chain()?;
        let validity = Validity::of(&chain);
        let bad_key = |problem: &str, why: &dyn Display| {
            setting_error("resp.tls_key", &self.key, problem, why)
        };
        let key = PrivateKeyDer::from_pem_file(&self.key).map_err(|why| {
            bad_key(
                "must be a readable file with a private key in PEM format, without a passphrase \
                 (`openssl pkey` removes one)",
                &why,
            )
        })?;
        #[expect(deprecated, reason = "the other provider takes minutes to compile")]
        let provider = Arc::new(ring::default_provider());
        let config = ServerConfig::builder_with_provider(provider)
            .with_safe_default_protocol_versions()
            .and_then(|config| {
                config
                    .with_no_client_auth()
                    .with_single_cert(chain.clone(), key)
            });
        let config = config.map(Arc::new).map_err(|why| {
            let problem = if let rustls::Error::InconsistentKeys(_) = why {
                "is not the key of the first certificate in `resp.tls_certificate`; use the \
                 matching key, and put this node's own certificate first"
            } else {
                "has an unsupported key; use RSA with 2048 to 4096 bits, ECDSA with P-256 or \
                 P-384, or Ed25519"
            };
            bad_key(problem, &why)
        })?;
        Ok(Loaded {
            config,
            chain,
            validity,
        })
    }

    fn read_chain(&self) -> Result<Vec<CertificateDer<'static>>, SettingError> {
        const NO_PEM: &str = "must be a readable file with certificates in PEM format";
        let bad_chain = |problem: &str, why: &dyn Display| {
            setting_error("resp.tls_certificate", &self.chain, problem, why)
        };
        let chain = CertificateDer::pem_file_iter(&self.chain)
            .and_then(Iterator::collect::<Result<Vec<_>, _>>);
        let chain = chain.map_err(|why| bad_chain(NO_PEM, &why))?;
        let first = chain
            .first()
            .ok_or_else(|| bad_chain(NO_PEM, &"it contains none"))?;
        ParsedCertificate::try_from(first).map_err(|why| {
            let problem = "must begin with a valid X.509 version 3 certificate. `openssl x509 \
                           -req` creates version 1 unless it is given an extension: reissue the \
                           certificate with a subjectAltName (`-extfile`)";
            bad_chain(problem, &why)
        })?;
        Ok(chain)
    }
}

fn setting_error(
    setting: &'static str,
    file: &Path,
    problem: &str,
    why: &dyn Display,
) -> SettingError {
    SettingError {
        setting,
        reason: format!("{} {problem}: {why}", file.display()),
    }
}
