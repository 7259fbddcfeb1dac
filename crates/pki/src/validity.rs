//! The validity period of a certificate, and when to renew it.

use jiff::{SignedDuration, Timestamp};
use rcgen::CertificateParams;
use time::OffsetDateTime;
use x509_parser::prelude::{FromDer, X509Certificate};

/// Certificates are backdated for clients whose clocks are slow.
const LAG: SignedDuration = SignedDuration::from_hours(1);
const DAY: SignedDuration = SignedDuration::from_hours(24);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Validity {
    pub from: Timestamp,
    pub until: Timestamp,
}

impl Validity {
    /// The validity of a certificate that is created now.
    pub fn of_days(now: Timestamp, days: i32) -> Validity {
        let end = now.checked_add(DAY * days).unwrap_or(Timestamp::MAX);
        Validity { from: now.checked_sub(LAG).unwrap_or(now), until: end }
    }

    /// The validity of the first certificate in a PEM text.
    pub fn of_pem(pem: &[u8]) -> Option<Validity> {
        let (_, block) = x509_parser::pem::parse_x509_pem(pem).ok()?;
        let (_, certificate) = X509Certificate::from_der(&block.contents).ok()?;
        let at = |time: x509_parser::time::ASN1Time| Timestamp::from_second(time.timestamp()).ok();
        Some(Validity { from: at(certificate.validity().not_before)?, until: at(certificate.validity().not_after)? })
    }

    /// Whether to renew the certificate: a third of its validity is left, or the clock was set back to before its
    /// start. A new certificate is never due, so each jump of the clock causes at most one renewal.
    pub fn is_due(&self, now: Timestamp) -> bool {
        now < self.from || self.until.duration_since(now) < self.until.duration_since(self.from) / 3
    }

    /// Sets the validity of a new certificate.
    pub fn enter(&self, params: &mut CertificateParams) {
        let at = |time: Timestamp| OffsetDateTime::from_unix_timestamp(time.as_second());
        params.not_before = at(self.from).unwrap_or(OffsetDateTime::UNIX_EPOCH);
        params.not_after = at(self.until).unwrap_or(params.not_after);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_next_one_is_due_with_a_third_left_or_a_clock_set_back() {
        let at = |text: &str| -> Timestamp { text.parse().unwrap() };
        let year = Validity::of_days(at("2026-01-01T00:00:00Z"), 365);
        assert_eq!(year.until, at("2027-01-01T00:00:00Z"));
        for (now, is_due) in [
            ("2025-12-31T22:59:59Z", true),
            ("2025-12-31T23:30:00Z", false),
            ("2026-08-31T00:00:00Z", false),
            ("2026-09-02T00:00:00Z", true),
            ("2030-01-01T00:00:00Z", true),
        ] {
            assert_eq!(year.is_due(at(now)), is_due, "{now}");
        }
        // Whatever the clock says, the new one settles it.
        for now in ["1970-01-01T00:00:00Z", "2049-12-31T00:00:00Z", "9990-01-01T00:00:00Z"] {
            assert!(!Validity::of_days(at(now), 3650).is_due(at(now)), "{now}");
        }
    }
}
