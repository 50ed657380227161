//! The certificate that a node shows to Redis clients. It is read once, at the start.

use std::fmt::Display;
use std::path::Path;
use std::sync::Arc;

use rustls::ServerConfig;
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use tokio_rustls::TlsAcceptor;

use crate::config::RespConfig;
use crate::node::NodeError;

pub(super) fn acceptor(settings: &RespConfig) -> Result<Option<TlsAcceptor>, NodeError> {
    let (Some(chain_file), Some(key_file)) = (&settings.tls_certificate, &settings.tls_key) else { return Ok(None) };
    let no_chain = |why: &dyn Display| unusable("resp.tls_certificate", chain_file, "certificates in PEM", why);
    let no_key = |why: &dyn Display| unusable("resp.tls_key", key_file, "the certificate's private key in PEM", why);
    let chain = CertificateDer::pem_file_iter(chain_file).and_then(Iterator::collect::<Result<Vec<_>, _>>);
    let chain = chain.map_err(|why| no_chain(&why))?;
    if chain.is_empty() {
        return Err(no_chain(&"it has none"));
    }
    let key = PrivateKeyDer::from_pem_file(key_file).map_err(|why| no_key(&why))?;
    let config = ServerConfig::builder_with_provider(Arc::new(rustls::crypto::ring::default_provider()))
        .with_safe_default_protocol_versions()
        .and_then(|config| config.with_no_client_auth().with_single_cert(chain, key));
    Ok(Some(Arc::new(config.map_err(|why| no_key(&why))?).into()))
}

fn unusable(setting: &'static str, file: &Path, wanted: &str, why: &dyn Display) -> NodeError {
    NodeError::Resp { setting, reason: format!("{} must be a file with {wanted}: {why}", file.display()) }
}
