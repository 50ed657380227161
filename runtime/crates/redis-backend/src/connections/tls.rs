//! TLS for connections to Redis: the client's configuration, and the causes of refusals.
//!
//! rustls is stricter than `redis-cli`, which does not even check the server's name. A server's
//! certificate is always verified in full, so each refusal says how to issue one that passes.

use std::fmt::Display;
use std::sync::Arc;

use redis::RedisError;
use rustls::crypto::CryptoProvider;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName};
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::{AlertDescription, CertificateError, ClientConfig, RootCertStore};
use tokio_rustls::TlsConnector;

use crate::error::{explained, io_cause};

const SUPPORTED_KEYS: &str = "RSA with 2048 bits or more, ECDSA with P-256 or P-384, or Ed25519";

/// The settings for TLS. Certificates and keys are in PEM format.
#[derive(Clone, Default, PartialEq)]
pub(crate) struct TlsSettings {
    /// Trusted in addition to the system's roots.
    pub(crate) roots: Option<Vec<u8>>,
    /// The client's certificate chain and its private key.
    pub(crate) identity: Option<(Vec<u8>, Vec<u8>)>,
    /// The name that the server's certificate must list, instead of its address.
    pub(crate) server_name: Option<String>,
}

impl TlsSettings {
    pub(super) fn server_name(&self) -> Result<Option<ServerName<'static>>, &'static str> {
        let name = self.server_name.clone().map(ServerName::try_from);
        name.transpose().map_err(|_| {
            "`tls_server_name` is not a valid host name or IP address; omit the port, and write a \
             name in place of a certificate's `*`"
        })
    }

    pub(super) fn connector(&self) -> Result<TlsConnector, String> {
        #[expect(deprecated, reason = "the other provider takes minutes to compile")]
        let provider = Arc::new(rustls::crypto::ring::default_provider());
        let config = ClientConfig::builder_with_provider(Arc::clone(&provider))
            .with_safe_default_protocol_versions()
            .map_err(|error| error.to_string())?
            .with_root_certificates(self.root_store()?);
        let config = match &self.identity {
            Some((chain, key)) => {
                let identity = SingleCertAndKey::from(identity(chain, key, &provider)?);
                config.with_client_cert_resolver(Arc::new(identity))
            }
            None => config.with_no_client_auth(),
        };
        Ok(Arc::new(config).into())
    }

    fn root_store(&self) -> Result<RootCertStore, String> {
        let invalid = |error: &dyn Display| {
            format!("`root_certificates` contains a certificate that cannot be read: {error}")
        };
        let mut store = RootCertStore::empty();
        // System certificates that cannot be parsed are skipped, and so not trusted.
        store.add_parsable_certificates(rustls_native_certs::load_native_certs().certs);
        let Some(roots) = &self.roots else {
            return Ok(store);
        };
        if CertificateDer::pem_slice_iter(roots).next().is_none() {
            return Err(
                "`root_certificates` contains no certificate in PEM format (-----BEGIN \
                        CERTIFICATE-----)"
                    .to_owned(),
            );
        }
        for certificate in CertificateDer::pem_slice_iter(roots) {
            let certificate = certificate.map_err(|error| invalid(&error))?;
            store.add(certificate).map_err(|error| invalid(&error))?;
        }
        Ok(store)
    }
}

fn identity(chain: &[u8], key: &[u8], provider: &CryptoProvider) -> Result<CertifiedKey, String> {
    let chain = CertificateDer::pem_slice_iter(chain).collect::<Result<Vec<_>, _>>();
    let chain = chain.unwrap_or_default();
    let certificate = chain
        .first()
        .ok_or("`client_certificate` contains no certificate in PEM format")?;
    let key = PrivateKeyDer::from_pem_slice(key)
        .map_err(|_| "`client_key` contains no unencrypted private key in PEM format")?;
    let key = provider.key_provider.load_private_key(key).map_err(|_| {
        format!(
            "`client_key` is damaged or of an unsupported type; use {SUPPORTED_KEYS}, and RSA with \
             at most 4096 bits"
        )
    })?;
    // rustls' own check parses the certificate, and refuses the X.509 version 1 that OpenSSL writes
    // when there are no extensions. Whether to accept that is the server's decision.
    let fits = key.public_key().is_none_or(|public| {
        (certificate.windows(public.len())).any(|part| part == public.as_ref())
    });
    if !fits {
        return Err(
            "`client_key` does not fit `client_certificate`, whose first certificate must be the \
             client's own"
                .to_owned(),
        );
    }
    Ok(CertifiedKey::new(chain, key))
}

/// Adds the cause and the remedy to a failed handshake. Other errors are unchanged.
pub(super) fn explain(error: RedisError) -> RedisError {
    match io_cause::<rustls::Error>(&error) {
        Some(rustls::Error::InvalidCertificate(fault)) => explained(format!(
            "its TLS certificate is refused ({fault}): {}",
            certificate_advice(fault)
        )),
        Some(rustls::Error::AlertReceived(AlertDescription::HandshakeFailure)) => {
            refused_client(&format!(
                "{error}, which also happens if its key is not {SUPPORTED_KEYS}, or if it offers \
                 no ECDHE cipher with AES-GCM or ChaCha20"
            ))
        }
        Some(rustls::Error::AlertReceived(AlertDescription::ProtocolVersion)) => {
            explained("it offers neither TLS 1.2 nor TLS 1.3; enable one with `tls-protocols`")
        }
        Some(rustls::Error::AlertReceived(_)) => refused_client(&error),
        Some(_) | None => error,
    }
}

pub(super) fn refused_client(cause: &impl Display) -> RedisError {
    explained(format!(
        "it has ended the TLS connection ({cause}), perhaps because it requires a client \
         certificate that it trusts (`tls-auth-clients`): set `client_certificate` and `client_key`"
    ))
}

fn certificate_advice(fault: &CertificateError) -> String {
    const NAMES: &str = "subjectAltName=DNS:host,IP:address";
    // rustls has no variants for these two, and does not export the type that has them.
    let is = |name: &str| format!("{fault:?}").contains(name);
    match fault {
        CertificateError::Other(_) if is("CaUsedAsEndEntity") => format!(
            "it is a CA's certificate, which `openssl req -x509` writes by default; create it \
             again with `-addext basicConstraints=critical,CA:FALSE -addext {NAMES}`, or sign a \
             separate certificate for the server"
        ),
        CertificateError::Other(_) if is("UnsupportedCertVersion") => format!(
            "it is an X.509 version 1 certificate, which cannot list the server's names; sign it \
             again with `-extfile` and a file that contains `{NAMES}`"
        ),
        CertificateError::NotValidForName | CertificateError::NotValidForNameContext { .. } => {
            format!(
                "connect to a name that it lists, put that name in `tls_server_name`, or issue it \
                 with `{NAMES}`; the common name (CN) does not count, and `redis-cli` checks no \
                 name"
            )
        }
        CertificateError::UnknownIssuer | CertificateError::BadSignature => format!(
            "no trusted CA has signed it; put the CA's certificate, or a self-signed server's \
             own, in `root_certificates`, and any intermediate ones in the server's \
             `tls-cert-file`; keys must be {SUPPORTED_KEYS}"
        ),
        CertificateError::Expired
        | CertificateError::ExpiredContext { .. }
        | CertificateError::NotValidYet
        | CertificateError::NotValidYetContext { .. } => {
            "renew it, or correct this machine's clock".to_owned()
        }
        _ => format!(
            "issue it for server authentication, with `{NAMES}`, a signature that uses SHA-256 or \
             stronger, and a key that is {SUPPORTED_KEYS}"
        ),
    }
}
