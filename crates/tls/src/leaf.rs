//! Shows webpki a peer's own certificate in a form that it reads.
//!
//! webpki refuses two kinds that OpenSSL's usual commands make: version 1, and a peer's certificate with `CA:TRUE`. It
//! gets a copy of version 3 without that mark, and makes all its checks on the copy. The issuer's signature is verified
//! over the original bytes.

use rustls::CertificateError;
use rustls::pki_types::{AlgorithmIdentifier, CertificateDer, InvalidSignature, SignatureVerificationAlgorithm};
use x509_parser::asn1_rs::Any;
use x509_parser::prelude::{FromDer, ParsedExtension, X509Certificate};

const VERSION_3: [u8; 5] = [0xa0, 3, 2, 1, 2];
const SEQUENCE: u8 = 0x30;

#[derive(Debug)]
pub struct Leaf {
    pub copy: CertificateDer<'static>,
    /// The signed part of the copy and of the original.
    shown: Vec<u8>,
    signed: Vec<u8>,
}

impl Leaf {
    pub fn new(der: &[u8]) -> Result<Leaf, CertificateError> {
        Leaf::read(der).ok_or(CertificateError::BadEncoding)
    }

    fn read(der: &[u8]) -> Option<Leaf> {
        let ([], parsed) = X509Certificate::from_der(der).ok()? else { return None };
        let (signature, fields) = Any::from_der(Any::from_der(der).ok()?.1.data).ok()?;
        let mut changed = fields.data.to_vec();
        for extension in parsed.extensions() {
            if let (ParsedExtension::BasicConstraints(_), [SEQUENCE, _, 1, 1, 0xff, ..]) =
                (extension.parsed_extension(), extension.value)
            {
                let start = extension.value.as_ptr().addr().checked_sub(fields.data.as_ptr().addr())?;
                *changed.get_mut(start + 4)? = 0;
            }
        }
        if changed.first() != VERSION_3.first() {
            changed.splice(..0, VERSION_3);
        }
        let shown = sequence(&changed);
        Some(Leaf {
            copy: sequence(&[&shown, signature].concat()).into(),
            shown,
            signed: parsed.tbs_certificate.as_ref().to_vec(),
        })
    }
}

fn sequence(contents: &[u8]) -> Vec<u8> {
    let length: Vec<u8> = contents.len().to_be_bytes().into_iter().skip_while(|byte| *byte == 0).collect();
    match contents.len() {
        short @ ..0x80 => [&[SEQUENCE, short as u8], contents].concat(),
        _ => [&[SEQUENCE, 0x80 | length.len() as u8], &*length, contents].concat(),
    }
}

/// An algorithm that verifies the original where webpki asks about the copy.
#[derive(Debug)]
pub struct OverOriginal<'a>(pub &'a Leaf, pub &'a dyn SignatureVerificationAlgorithm);

impl SignatureVerificationAlgorithm for OverOriginal<'_> {
    fn verify_signature(&self, key: &[u8], message: &[u8], signature: &[u8]) -> Result<(), InvalidSignature> {
        self.1.verify_signature(key, if message == self.0.shown { &self.0.signed } else { message }, signature)
    }

    fn public_key_alg_id(&self) -> AlgorithmIdentifier {
        self.1.public_key_alg_id()
    }

    fn signature_alg_id(&self) -> AlgorithmIdentifier {
        self.1.signature_alg_id()
    }
}
