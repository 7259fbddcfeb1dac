//! The URL and the region of a bucket, which its server's refusals can correct.

use anyhow::{Context, Result, ensure};
use url::Url;

use super::Refusal;
use crate::access::{BucketAccess, Lookup};

#[derive(Clone, Debug)]
pub struct Route {
    endpoint: Url,
    bucket: String,
    lookup: Lookup,
    /// With a slash at its end.
    base: String,
    pub region: String,
}

fn is_region(text: &str) -> bool {
    (1..64).contains(&text.len()) && text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(&byte))
}

impl Route {
    pub fn new(access: &BucketAccess) -> Result<Route> {
        let endpoint = Url::parse(&access.endpoint).ok().filter(|url| ["http", "https"].contains(&url.scheme()));
        let endpoint =
            endpoint.with_context(|| format!("{} is no URL that begins with https:// or http://", access.endpoint))?;
        ensure!(!access.region.contains(char::is_control), "AWS_REGION has a line break or another control character");
        let route = Route {
            endpoint,
            bucket: access.name.clone(),
            lookup: access.lookup,
            base: String::new(),
            region: access.region.clone(),
        };
        route.with_base().with_context(|| {
            format!("the bucket {} cannot be a part of the host name of {}", access.name, access.endpoint)
        })
    }

    fn with_base(self) -> Option<Route> {
        let mut base = self.endpoint.join("./").ok()?;
        if self.lookup == Lookup::Dns {
            base.set_host(Some(&format!("{}.{}", self.bucket, self.endpoint.domain()?))).ok()?;
        } else {
            base.path_segments_mut().ok()?.pop_if_empty().extend([&self.bucket, ""]);
        }
        Some(Route { base: base.into(), ..self })
    }

    pub fn url(&self, target: &str) -> String {
        format!("{}{target}", self.base)
    }

    /// No answer can send requests to a host of its choice.
    pub(super) fn corrected_by(mut self, refusal: &Refusal) -> Option<Route> {
        // The codes of Alibaba's and Tencent's servers.
        if self.lookup == Lookup::Auto
            && ["SecondLevelDomainForbidden", "PathStyleDomainForbidden"].contains(&&*refusal.code)
        {
            return Route { lookup: Lookup::Dns, ..self }.with_base();
        }
        let region = refusal
            .region
            .clone()
            .filter(|region| is_region(region) && matches!(refusal.status.as_u16(), 301 | 307 | 400))?;
        let before = self.endpoint.clone();
        let amazon_region = before.domain().and_then(|host| host.strip_prefix("s3")?.strip_suffix(".amazonaws.com"));
        if amazon_region.is_some_and(|rest| rest.is_empty() || rest.strip_prefix('.').is_some_and(is_region)) {
            self.endpoint.set_host(Some(&format!("s3.{region}.amazonaws.com"))).ok()?;
        }
        let is_news = region != self.region || self.endpoint != before;
        Route { region, ..self }.with_base().filter(|_| is_news)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn corrected(endpoint: &str, status: u16, code: &str, region: Option<&str>) -> Option<String> {
        let access = BucketAccess {
            endpoint: endpoint.into(),
            name: "b".into(),
            region: "us-east-1".into(),
            ..Default::default()
        };
        let refusal = Refusal {
            status: status.try_into().unwrap(),
            code: code.into(),
            message: String::new(),
            region: region.map(str::to_owned),
        };
        Route::new(&access).unwrap().corrected_by(&refusal).map(|route| format!("{} {}", route.url("k"), route.region))
    }

    #[test]
    fn a_refusal_corrects_the_region_and_the_form_of_the_url() {
        let amazon = "https://s3.us-east-1.amazonaws.com";
        assert_eq!(
            corrected(amazon, 301, "", Some("eu-west-1")).unwrap(),
            "https://s3.eu-west-1.amazonaws.com/b/k eu-west-1"
        );
        assert_eq!(corrected("http://nas:3900", 400, "", Some("garage")).unwrap(), "http://nas:3900/b/k garage");
        assert_eq!(
            corrected("https://oss.example", 403, "SecondLevelDomainForbidden", None).unwrap(),
            "https://b.oss.example/k us-east-1"
        );
        assert_eq!(corrected(amazon, 301, "", Some("other.example/")), None);
        assert_eq!(corrected(amazon, 400, "", Some("us-east-1")), None);
    }
}
