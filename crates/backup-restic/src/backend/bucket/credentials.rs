//! The credentials for a bucket: fixed keys, or those of the machine's role, which `object_store` fetches and renews.

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Result, anyhow, ensure};
use object_store::aws::{AmazonS3Builder, AwsCredential, AwsCredentialProvider};
use object_store::client::{
    HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpResponse, HttpService,
};
use object_store::{ClientOptions, RetryConfig};
use tokio::runtime::{Builder, Runtime};
use ureq::Agent;
use ureq::http::Method;

use crate::access::BucketAccess;

const METADATA_WAIT: Duration = Duration::from_secs(2);

pub struct Credentials {
    provider: AwsCredentialProvider,
    runtime: Runtime,
}

impl Credentials {
    pub fn new(access: &BucketAccess) -> Result<Credentials> {
        let mut builder = AmazonS3Builder::new()
            .with_bucket_name(&access.name)
            .with_http_connector(MetadataService)
            .with_retry(RetryConfig { max_retries: 4, ..RetryConfig::default() });
        builder = match &access.metadata_service {
            Some(url) => builder.with_metadata_endpoint(url.trim_end_matches('/')),
            None => builder.with_access_key_id(&access.key_id).with_secret_access_key(&access.secret),
        };
        if let Some(token) = &access.token {
            builder = builder.with_token(token);
        }
        Ok(Credentials {
            provider: builder.build()?.credentials().clone(),
            runtime: Builder::new_current_thread().enable_time().build()?,
        })
    }

    pub fn current(&self) -> Result<Arc<AwsCredential>> {
        let found = self.runtime.block_on(self.provider.get_credential());
        let found = found.map_err(|error| anyhow!("get the credentials of this machine's role: {error}"))?;
        let fits_headers = found.token.iter().chain([&found.key_id]).all(|text| !text.contains(char::is_control));
        ensure!(fits_headers, "AWS_ACCESS_KEY_ID or AWS_SESSION_TOKEN has a line break or another control character");
        Ok(found)
    }
}

/// Asks without a proxy, which would answer for its own machine.
#[derive(Debug)]
struct MetadataService;

impl MetadataService {
    fn ask(request: HttpRequest) -> Result<HttpResponse, ureq::Error> {
        let config = Agent::config_builder().http_status_as_error(false).max_redirects(0).proxy(None);
        let agent = Agent::new_with_config(config.timeout_global(Some(METADATA_WAIT)).build());
        let response =
            if request.method() == Method::PUT { agent.run(request.map(|_| "")) } else { agent.run(request.map(drop)) };
        let (head, mut body) = response?.into_parts();
        Ok(HttpResponse::from_parts(head, body.read_to_vec()?.into()))
    }
}

impl HttpConnector for MetadataService {
    fn connect(&self, _: &ClientOptions) -> object_store::Result<HttpClient> {
        Ok(HttpClient::new(MetadataService))
    }
}

#[async_trait::async_trait]
impl HttpService for MetadataService {
    async fn call(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        Self::ask(request).map_err(|error| HttpError::new(HttpErrorKind::Connect, error))
    }
}

#[cfg(test)]
mod tests {
    use std::io::{BufRead, BufReader, Write};
    use std::net::TcpListener;

    use super::*;

    #[test]
    fn the_keys_of_the_role_are_fetched_once_with_a_session() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let metadata_service = Some(format!("http://{}/", listener.local_addr().unwrap()));
        let keys =
            r#"{"AccessKeyId": "id", "SecretAccessKey": "s", "Token": "t", "Expiration": "2100-01-01T00:00:00Z"}"#;
        let server = std::thread::spawn(move || {
            ["session", "backups", keys].map(|body| {
                let (mut client, _) = listener.accept().unwrap();
                let head: String =
                    BufReader::new(&client).lines().map(Result::unwrap).take_while(|line| !line.is_empty()).collect();
                write!(client, "HTTP/1.1 200 OK\r\nContent-Length: {}\r\n\r\n{body}", body.len()).unwrap();
                head
            })
        });
        let credentials = Credentials::new(&BucketAccess { metadata_service, ..Default::default() }).unwrap();
        assert_eq!(credentials.current().unwrap().key_id, "id");
        let [.., last] = server.join().unwrap();
        assert!(
            last.starts_with("GET /latest/meta-data/iam/security-credentials/backups ")
                && last.contains("token: session"),
            "{last}"
        );
        assert_eq!(credentials.current().unwrap().token.as_deref(), Some("t"));
    }
}
