//! The cryptography of all connections: ring's, with RustCrypto's curves for P-521 and for ECDSA with SHA-512.

use std::sync::{Arc, LazyLock};

use p521::ecdsa::signature::Signer as _;
use p521::ecdsa::signature::hazmat::PrehashVerifier;
use p521::pkcs8::DecodePrivateKey;
use ring::digest::{self, SHA256, SHA384, SHA512};
use rustls::crypto::{ActiveKeyExchange, CryptoProvider, KeyProvider, SharedSecret, SupportedKxGroup};
use rustls::pki_types::{
    AlgorithmIdentifier, InvalidSignature, PrivateKeyDer, SignatureVerificationAlgorithm, SubjectPublicKeyInfoDer,
    alg_id,
};
use rustls::sign::{Signer, SigningKey, public_key_to_spki};
use rustls::{Error, NamedGroup, PeerMisbehaved, SignatureAlgorithm, SignatureScheme};
use x509_parser::x509::SubjectPublicKeyInfo;

const SCHEME: SignatureScheme = SignatureScheme::ECDSA_NISTP521_SHA512;
const P521_BYTES: usize = 66;

/// TLS 1.3 uses only the first for the scheme. In TLS 1.2 the scheme means SHA-512 on any curve.
static WITH_SHA512: [&dyn SignatureVerificationAlgorithm; 3] = [
    &Ecdsa { curve: alg_id::ECDSA_P521, id: alg_id::ECDSA_SHA512, hash: &SHA512 },
    &Ecdsa { curve: alg_id::ECDSA_P384, id: alg_id::ECDSA_SHA512, hash: &SHA512 },
    &Ecdsa { curve: alg_id::ECDSA_P256, id: alg_id::ECDSA_SHA512, hash: &SHA512 },
];
static P521_SHA256: Ecdsa = Ecdsa { curve: alg_id::ECDSA_P521, id: alg_id::ECDSA_SHA256, hash: &SHA256 };
static P521_SHA384: Ecdsa = Ecdsa { curve: alg_id::ECDSA_P521, id: alg_id::ECDSA_SHA384, hash: &SHA384 };

pub fn provider() -> Arc<CryptoProvider> {
    static PROVIDER: LazyLock<Arc<CryptoProvider>> = LazyLock::new(|| {
        #[expect(deprecated, reason = "for post-quantum key exchange, rustls needs a second C library beside ring")]
        let of_ring = rustls::crypto::ring::default_provider();
        let mut provider = CryptoProvider { key_provider: &P521, ..of_ring };
        // A server of TLS 1.2 uses its certificate only if the client names the curve here.
        provider.kx_groups.push(&P521);
        let algorithms = &mut provider.signature_verification_algorithms;
        algorithms.all = [algorithms.all, &WITH_SHA512, &[&P521_SHA256, &P521_SHA384]].concat().leak();
        let widened = algorithms.mapping.iter().map(|&(scheme, known)| match scheme {
            SignatureScheme::ECDSA_NISTP256_SHA256 => (scheme, &*[known, &[&P521_SHA256]].concat().leak()),
            SignatureScheme::ECDSA_NISTP384_SHA384 => (scheme, &*[known, &[&P521_SHA384]].concat().leak()),
            _ => (scheme, known),
        });
        algorithms.mapping = widened.chain([(SCHEME, &WITH_SHA512[..])]).collect::<Vec<_>>().leak();
        Arc::new(provider)
    });
    Arc::clone(&PROVIDER)
}

/// Whether the owner of a key has signed a message, with any known algorithm.
pub fn is_signature_of(key: &SubjectPublicKeyInfo, message: &[u8], signature: &[u8]) -> bool {
    provider()
        .signature_verification_algorithms
        .all
        .iter()
        .any(|algorithm| algorithm.verify_signature(&key.subject_public_key.data, message, signature).is_ok())
}

#[derive(Debug)]
struct Ecdsa {
    curve: AlgorithmIdentifier,
    id: AlgorithmIdentifier,
    hash: &'static digest::Algorithm,
}

impl SignatureVerificationAlgorithm for Ecdsa {
    fn verify_signature(&self, key: &[u8], message: &[u8], signature: &[u8]) -> Result<(), InvalidSignature> {
        let hash = digest::digest(self.hash, message);
        macro_rules! verify {
            ($curve:ident, $hash:expr) => {
                $curve::ecdsa::VerifyingKey::from_sec1_bytes(key)
                    .and_then(|key| key.verify_prehash($hash, &$curve::ecdsa::Signature::from_der(signature)?))
            };
        }
        let verified = match self.curve {
            alg_id::ECDSA_P256 => verify!(p256, hash.as_ref()),
            alg_id::ECDSA_P384 => verify!(p384, hash.as_ref()),
            // Zeros in front keep the number, and give a short hash the length that the library expects.
            _ => verify!(p521, &[&[0; 64][hash.as_ref().len()..], hash.as_ref()].concat()),
        };
        verified.map_err(|_| InvalidSignature)
    }

    fn public_key_alg_id(&self) -> AlgorithmIdentifier {
        self.curve
    }

    fn signature_alg_id(&self) -> AlgorithmIdentifier {
        self.id
    }
}

#[derive(Debug)]
struct P521;

impl KeyProvider for P521 {
    fn load_private_key(&self, der: PrivateKeyDer<'static>) -> Result<Arc<dyn SigningKey>, Error> {
        rustls::crypto::ring::sign::any_supported_type(&der).or_else(|error| {
            let secret = match &der {
                PrivateKeyDer::Sec1(_) => p521::SecretKey::from_sec1_der(der.secret_der()).ok(),
                _ => p521::SecretKey::from_pkcs8_der(der.secret_der()).ok(),
            };
            Ok(Arc::new(P521Key::new(secret.ok_or(error)?)) as Arc<dyn SigningKey>)
        })
    }
}

impl SupportedKxGroup for P521 {
    fn start(&self) -> Result<Box<dyn ActiveKeyExchange>, Error> {
        let mut random = [0; P521_BYTES];
        provider().secure_random.fill(&mut random)?;
        // 521 bits.
        random[0] &= 1;
        let secret = p521::SecretKey::from_slice(&random).map_err(|_| Error::FailedToGetRandomBytes)?;
        Ok(Box::new(P521Key::new(secret)))
    }

    fn name(&self) -> NamedGroup {
        NamedGroup::secp521r1
    }
}

#[derive(Clone, Debug)]
struct P521Key {
    secret: p521::ecdsa::SigningKey,
    point: Box<[u8]>,
}

impl P521Key {
    fn new(secret: p521::SecretKey) -> P521Key {
        let secret = p521::ecdsa::SigningKey::from(secret);
        P521Key { point: secret.verifying_key().to_sec1_bytes(), secret }
    }
}

impl SigningKey for P521Key {
    fn choose_scheme(&self, offered: &[SignatureScheme]) -> Option<Box<dyn Signer>> {
        offered.contains(&SCHEME).then(|| Box::new(self.clone()) as Box<dyn Signer>)
    }

    fn public_key(&self) -> Option<SubjectPublicKeyInfoDer<'_>> {
        Some(public_key_to_spki(&alg_id::ECDSA_P521, &self.point))
    }

    fn algorithm(&self) -> SignatureAlgorithm {
        SignatureAlgorithm::ECDSA
    }
}

impl Signer for P521Key {
    fn sign(&self, message: &[u8]) -> Result<Vec<u8>, Error> {
        let signature: p521::ecdsa::Signature =
            self.secret.try_sign(message).map_err(|error| Error::General(error.to_string()))?;
        Ok(signature.to_der().as_bytes().to_vec())
    }

    fn scheme(&self) -> SignatureScheme {
        SCHEME
    }
}

impl ActiveKeyExchange for P521Key {
    fn complete(self: Box<Self>, peer: &[u8]) -> Result<SharedSecret, Error> {
        let peer = p521::PublicKey::from_sec1_bytes(peer).map_err(|_| PeerMisbehaved::InvalidKeyShare)?;
        let shared = p521::ecdh::diffie_hellman(self.secret.as_nonzero_scalar(), peer.as_affine());
        Ok(SharedSecret::from(&shared.raw_secret_bytes()[..]))
    }

    fn pub_key(&self) -> &[u8] {
        &self.point
    }

    fn group(&self) -> NamedGroup {
        NamedGroup::secp521r1
    }
}
