//! Verifies the certificates of servers and clients. webpki builds and checks the chains.

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::verify_server_name;
use rustls::crypto::{verify_tls12_signature, verify_tls13_signature};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{
    CertificateDer, CertificateRevocationListDer, ServerName, SignatureVerificationAlgorithm, UnixTime,
};
use rustls::server::ParsedCertificate;
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::{CertificateError, DigitallySignedStruct, DistinguishedName, Error, RootCertStore, SignatureScheme};
use webpki::{
    CertRevocationList, EndEntityCert, ExpirationPolicy, KeyUsage, OwnedCertRevocationList, RevocationOptionsBuilder,
};
use x509_parser::prelude::{FromDer, X509Certificate};

use crate::leaf::{Leaf, OverOriginal};
use crate::messages::{short_key, weak_signature};
use crate::provider;

/// Trusted certificates.
#[derive(Debug)]
pub struct Authorities {
    listed: Vec<CertificateDer<'static>>,
    roots: RootCertStore,
    subjects: Vec<DistinguishedName>,
    revoked: Vec<CertRevocationList<'static>>,
    /// A server without alternative names is known by its common name. OpenSSL allows that, and Go does not.
    pub allows_common_name: bool,
}

impl Authorities {
    /// Malformed certificates are left out: the bundle of a machine may have some.
    pub fn new(listed: Vec<CertificateDer<'static>>) -> Authorities {
        let mut roots = RootCertStore::empty();
        roots.add_parsable_certificates(listed.iter().cloned());
        Authorities { listed, subjects: roots.subjects(), roots, revoked: Vec::new(), allows_common_name: false }
    }

    pub fn from_pem(pem: &[u8]) -> Result<Authorities, &'static str> {
        let all = CertificateDer::pem_slice_iter(pem).collect::<Result<_, _>>().map(Authorities::new);
        all.ok().filter(|all| !all.roots.is_empty()).ok_or("unable to parse bytes as PEM block")
    }

    /// As in nginx, each authority of a chain then needs a list that has not expired. The error completes "the file …".
    pub fn add_revocation_lists(&mut self, pem: &[u8]) -> Result<(), &'static str> {
        let lists = CertificateRevocationListDer::pem_slice_iter(pem).collect::<Result<Vec<_>, _>>();
        for list in lists.ok().filter(|lists| !lists.is_empty()).ok_or("is not PEM")? {
            self.revoked.push(
                OwnedCertRevocationList::from_der(&list)
                    .map_err(|_| "needs lists of version 2, with a CRL number")?
                    .into(),
            );
        }
        Ok(())
    }

    pub fn verify_client(
        &self,
        own: &CertificateDer,
        intermediates: &[CertificateDer],
        now: UnixTime,
    ) -> Result<(), Error> {
        self.verify_chain(own, intermediates, KeyUsage::client_auth(), now)
    }

    pub fn verify_server(
        &self,
        own: &CertificateDer,
        intermediates: &[CertificateDer],
        name: &ServerName,
        now: UnixTime,
    ) -> Result<(), Error> {
        let (_, parsed) = X509Certificate::from_der(own).map_err(|_| CertificateError::BadEncoding)?;
        let valid = parsed.validity().not_before.timestamp()..=parsed.validity().not_after.timestamp();
        // A server's certificate may be listed itself, whoever has signed it.
        if !self.listed.contains(own) || !valid.contains(&now.as_secs().cast_signed()) {
            self.verify_chain(own, intermediates, KeyUsage::server_auth(), now)?;
        }
        let mut common_names = parsed.subject().iter_common_name().filter_map(|common| common.as_str().ok());
        match matches!(parsed.subject_alternative_name(), Ok(None))
            && common_names.any(|common| covers(common, &name.to_str()))
        {
            true if self.allows_common_name => Ok(()),
            true => Err(Error::General("certificate relies on legacy Common Name field, use SANs instead".into())),
            false => verify_server_name(&ParsedCertificate::try_from(&Leaf::new(own)?.copy)?, name),
        }
    }

    fn verify_chain(
        &self,
        own: &CertificateDer,
        intermediates: &[CertificateDer],
        usage: KeyUsage,
        now: UnixTime,
    ) -> Result<(), Error> {
        let leaf = Leaf::new(own)?;
        let algorithms: Vec<OverOriginal> =
            provider().signature_verification_algorithms.all.iter().map(|one| OverOriginal(&leaf, *one)).collect();
        let algorithms: Vec<&dyn SignatureVerificationAlgorithm> = algorithms.iter().map(|one| one as _).collect();
        let lists: Vec<&CertRevocationList> = self.revoked.iter().collect();
        let revocation = RevocationOptionsBuilder::new(&lists)
            .ok()
            .map(|options| options.with_expiration_policy(ExpirationPolicy::Enforce).build());
        let verified = EndEntityCert::try_from(&leaf.copy).and_then(|copy| {
            copy.verify_for_usage(&algorithms, &self.roots.roots, intermediates, now, usage, revocation, None).map(drop)
        });
        verified.map_err(|error| match error {
            webpki::Error::UnknownIssuer => CertificateError::UnknownIssuer.into(),
            webpki::Error::CertExpired { .. } | webpki::Error::InvalidCertValidity => CertificateError::Expired.into(),
            webpki::Error::CertNotValidYet { .. } => CertificateError::NotValidYet.into(),
            webpki::Error::CertRevoked => CertificateError::Revoked.into(),
            webpki::Error::RequiredEkuNotFoundContext(_) => CertificateError::InvalidPurpose.into(),
            webpki::Error::InvalidSignatureForPublicKey => intermediates
                .iter()
                .chain(&self.listed)
                .find_map(|issuer| short_key(issuer))
                .map_or(CertificateError::BadSignature.into(), Error::General),
            webpki::Error::UnsupportedSignatureAlgorithmContext(_) => Error::General(
                intermediates
                    .iter()
                    .chain([own])
                    .find_map(|one| weak_signature(one))
                    .unwrap_or("unknown signature algorithm".into()),
            ),
            other => Error::General(other.to_string()),
        })
    }
}

fn covers(pattern: &str, name: &str) -> bool {
    match pattern.strip_prefix("*.") {
        Some(parent) => name.split_once('.').is_some_and(|(_, rest)| rest.eq_ignore_ascii_case(parent)),
        None => pattern.eq_ignore_ascii_case(name),
    }
}

/// The verifier for a handshake. Without authorities it accepts any certificate whose key the peer has. Clients need
/// not show one.
#[derive(Debug)]
pub struct Verifier(pub Option<Authorities>);

/// The methods that the traits for clients and servers have in common.
macro_rules! handshake_signatures {
    ($($method:ident),*) => {
        $(fn $method(
            &self,
            message: &[u8],
            own: &CertificateDer<'_>,
            signature: &DigitallySignedStruct,
        ) -> Result<HandshakeSignatureValid, Error> {
            $method(message, &Leaf::new(own)?.copy, signature, &provider().signature_verification_algorithms)
                .map_err(|error| short_key(own).map_or(error, Error::General))
        })*

        fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
            provider().signature_verification_algorithms.supported_schemes()
        }
    };
}

impl ServerCertVerifier for Verifier {
    handshake_signatures!(verify_tls12_signature, verify_tls13_signature);

    fn verify_server_cert(
        &self,
        own: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        _: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        self.0.iter().try_for_each(|known| known.verify_server(own, intermediates, name, now))?;
        Ok(ServerCertVerified::assertion())
    }
}

impl ClientCertVerifier for Verifier {
    handshake_signatures!(verify_tls12_signature, verify_tls13_signature);

    fn client_auth_mandatory(&self) -> bool {
        false
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        self.0.as_ref().map_or(&[], |known| &known.subjects)
    }

    fn verify_client_cert(
        &self,
        own: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        self.0.iter().try_for_each(|known| known.verify_client(own, intermediates, now))?;
        Ok(ClientCertVerified::assertion())
    }
}
