//! Parses PKCS#10 certificate requests, as far as this server needs them: the subject and the alternative
//! names.

use std::net::IpAddr;

use x509_parser::prelude::{AttributeTypeAndValue, FromDer, GeneralName, ParsedExtension, X509CertificationRequest};

/// A parsed certificate request.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct CertificateRequest {
    /// The whole request, with its signature.
    pub der: Vec<u8>,
    pub common_name: String,
    pub organizations: Vec<String>,
    pub dns_names: Vec<String>,
    pub addresses: Vec<IpAddr>,
    pub emails: Vec<String>,
    pub uris: Vec<String>,
}

impl CertificateRequest {
    /// Parses the PEM in a CertificateSigningRequest's `spec.request`.
    ///
    /// # Errors
    /// The parse error.
    pub fn of_pem(pem: &[u8]) -> Result<CertificateRequest, String> {
        let wrong_type = || "PEM block type must be CERTIFICATE REQUEST".to_owned();
        let (_, block) = x509_parser::pem::parse_x509_pem(pem).map_err(|_| wrong_type())?;
        if block.label != "CERTIFICATE REQUEST" {
            return Err(wrong_type());
        }
        CertificateRequest::of_der(block.contents)
    }

    /// Parses a request in DER.
    ///
    /// # Errors
    /// The parse error.
    pub fn of_der(der: Vec<u8>) -> Result<CertificateRequest, String> {
        let (rest, parsed) = X509CertificationRequest::from_der(&der).map_err(|error| format!("x509: {error}"))?;
        if !rest.is_empty() {
            return Err("asn1: syntax error: trailing data".into());
        }
        let subject = &parsed.certification_request_info.subject;
        let mut request = CertificateRequest {
            common_name: subject.iter_common_name().map(text).last().unwrap_or_default(),
            organizations: subject.iter_organization().map(text).collect(),
            ..CertificateRequest::default()
        };
        for extension in parsed.requested_extensions().into_iter().flatten() {
            if let ParsedExtension::SubjectAlternativeName(names) = extension {
                names.general_names.iter().for_each(|name| request.add_name(name));
            }
        }
        request.der = der;
        Ok(request)
    }

    /// Verifies the signature with the public key in the request.
    ///
    /// # Errors
    /// Why the signature is invalid.
    pub fn check_signature(&self) -> Result<(), String> {
        let parsed = X509CertificationRequest::from_der(&self.der).map(|(_, parsed)| parsed);
        let checked = parsed.map_err(|error| error.to_string()).and_then(|p| {
            let info = &p.certification_request_info;
            match p.verify_signature() {
                // The parser's own verification lacks P-521.
                Err(error) if !stead_tls::is_signature_of(&info.subject_pki, info.raw, &p.signature_value.data) => {
                    Err(error.to_string())
                }
                _ => Ok(()),
            }
        });
        checked.map_err(|error| format!("unable to verify certificate request signature: {error}"))
    }

    fn add_name(&mut self, name: &GeneralName) {
        match name {
            GeneralName::DNSName(name) => self.dns_names.push((*name).to_owned()),
            GeneralName::RFC822Name(name) => self.emails.push((*name).to_owned()),
            GeneralName::URI(name) => self.uris.push((*name).to_owned()),
            GeneralName::IPAddress(bytes) => {
                let v4 = <[u8; 4]>::try_from(*bytes).map(IpAddr::from);
                self.addresses.extend(v4.or_else(|_| <[u8; 16]>::try_from(*bytes).map(IpAddr::from)).ok());
            }
            _ => {}
        }
    }
}

/// Decodes a name in any encoding: skipping one would let an unchecked name into the certificate.
fn text(name: &AttributeTypeAndValue) -> String {
    name.as_str().map_or_else(|_| String::from_utf8_lossy(name.as_slice()).into_owned(), str::to_owned)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Made by `openssl req -new -subj "/O=system:nodes/O=two/CN=system:node:n1" -addext subjectAltName=…` with
    /// a P-256 key.
    const REQUEST: &str = include_str!("certificate_request/node.csr");

    #[test]
    fn all_names_of_a_request_are_parsed() {
        let request = CertificateRequest::of_pem(REQUEST.as_bytes()).unwrap();
        assert_eq!(request.common_name, "system:node:n1");
        assert_eq!(request.organizations, ["system:nodes", "two"]);
        assert_eq!(request.dns_names, ["n1.example"]);
        assert_eq!(request.addresses, ["192.0.2.7", "2001:db8::7"].map(|text| text.parse::<IpAddr>().unwrap()));
        assert_eq!(request.emails, ["a@example.com"]);
        assert_eq!(request.uris, ["spiffe://a/b"]);
    }

    #[test]
    fn names_in_rare_encodings_are_not_skipped() {
        let mut der = CertificateRequest::of_pem(REQUEST.as_bytes()).unwrap().der;
        let two = [0x0c, 3, b't', b'w', b'o'];
        let at = der.windows(two.len()).position(|window| window == two).unwrap();
        // A BMPString.
        der[at] = 0x1e;
        let organizations = CertificateRequest::of_der(der).unwrap().organizations;
        assert_eq!(organizations.len(), 2, "{organizations:?}");
    }

    #[test]
    fn the_signature_must_match_the_key_in_the_request() {
        let mut request = CertificateRequest::of_pem(REQUEST.as_bytes()).unwrap();
        assert_eq!(request.check_signature(), Ok(()));
        *request.der.last_mut().unwrap() ^= 1;
        assert!(request.check_signature().unwrap_err().starts_with("unable to verify certificate request signature: "));
    }

    #[test]
    fn malformed_requests_are_rejected() {
        let wrong = |pem: &str| CertificateRequest::of_pem(pem.as_bytes()).unwrap_err();
        assert_eq!(wrong("x"), "PEM block type must be CERTIFICATE REQUEST");
        assert_eq!(
            wrong(&REQUEST.replace("CERTIFICATE REQUEST", "CERTIFICATE")),
            "PEM block type must be CERTIFICATE REQUEST"
        );
        assert!(
            wrong("-----BEGIN CERTIFICATE REQUEST-----\neA==\n-----END CERTIFICATE REQUEST-----\n")
                .starts_with("x509: ")
        );
    }
}
