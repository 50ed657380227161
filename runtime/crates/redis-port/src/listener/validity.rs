//! The validity period of a certificate chain.

use std::time::Duration;

use rustls::client::verify_server_cert_signed_by_trust_anchor;
use rustls::pki_types::{CertificateDer, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::{CertificateError, RootCertStore};

use crate::store::{Condition, Symptom};

const HOUR_SECONDS: u64 = 60 * 60;
const DAY_SECONDS: u64 = 24 * HOUR_SECONDS;

/// A certificate expires soon when less than this remains.
const NOTICE_SECONDS: u64 = 14 * DAY_SECONDS;

/// A short-lived one expires soon when its lifetime divided by this remains. Automatic renewal
/// usually begins at a third.
const NOTICE_DIVISOR: u64 = 5;

/// The first and the last valid second, in Unix time.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Validity {
    not_before: u64,
    pub(crate) not_after: u64,
}

impl Validity {
    /// The period in which all certificates are valid.
    pub(super) fn of(chain: &[CertificateDer<'_>]) -> Self {
        let mut period = Self {
            not_before: 0,
            not_after: u64::MAX,
        };
        for certificate in chain.iter().flat_map(ParsedCertificate::try_from) {
            // rustls reveals a date only in the error for a time beyond it.
            for time in [0, u64::MAX] {
                match verify_at(&certificate, time) {
                    Some(CertificateError::NotValidYetContext { not_before, .. }) => {
                        period.not_before = period.not_before.max(not_before.as_secs());
                    }
                    Some(CertificateError::ExpiredContext { not_after, .. }) => {
                        period.not_after = period.not_after.min(not_after.as_secs());
                    }
                    // It ends before it begins.
                    Some(CertificateError::Expired) => period.not_after = 0,
                    _ => {}
                }
            }
        }
        period
    }

    /// What is wrong with the chain now, if anything.
    pub(crate) fn symptom(self) -> Option<Symptom> {
        self.symptom_at(UnixTime::now().as_secs())
    }

    fn symptom_at(self, now: u64) -> Option<Symptom> {
        let Some(remaining) = self.not_after.checked_sub(now) else {
            return Some(Condition::CertificateInvalid.because("it has expired"));
        };
        if now < self.not_before {
            return Some(Condition::CertificateInvalid.because("it is not valid yet"));
        }
        let notice = NOTICE_SECONDS.min((self.not_after - self.not_before) / NOTICE_DIVISOR);
        (remaining < notice).then(|| {
            Condition::CertificateExpiring.because(if remaining > DAY_SECONDS {
                format!("within {} days", remaining.div_ceil(DAY_SECONDS))
            } else {
                format!("within {} h", remaining.div_ceil(HOUR_SECONDS))
            })
        })
    }
}

/// The dates are checked before the issuer, so no root is needed.
fn verify_at(certificate: &ParsedCertificate<'_>, unix_seconds: u64) -> Option<CertificateError> {
    let time = UnixTime::since_unix_epoch(Duration::from_secs(unix_seconds));
    let roots = RootCertStore::empty();
    match verify_server_cert_signed_by_trust_anchor(certificate, &roots, &[], time, &[]) {
        Err(rustls::Error::InvalidCertificate(error)) => Some(error),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn notice_is_two_weeks_or_a_fifth_of_the_lifetime() {
        let invalid = Some(Condition::CertificateInvalid);
        let expiring = Some(Condition::CertificateExpiring);
        for (lifetime_days, notice_days) in [(90, 14), (5, 1)] {
            let not_after = 1 + lifetime_days * DAY_SECONDS;
            let period = Validity {
                not_before: 1,
                not_after,
            };
            let notice = not_after - notice_days * DAY_SECONDS;
            let found = [0, 1, notice, notice + 1, not_after, not_after + 1]
                .map(|now| period.symptom_at(now).map(|it| it.condition));
            assert_eq!(found, [invalid, None, None, expiring, expiring, invalid]);
        }
    }
}
