//! Inspects etcd without changing anything: each endpoint, then the keys below the prefix in both key spaces.

use std::path::Path;
use std::sync::Arc;
use std::time::SystemTime;

use anyhow::Result;
use corediscover_election::{INCARNATION_FILE, Incarnation, LocalState, View};
use corediscover_host::files::read_if_there;
use corediscover_host::hint::causes;
use futures_util::future::join_all;

use super::disk;
use super::endpoints::Endpoints;
use super::etcd::{Etcd, Tls, choose};
use super::etcd_v2::Http;
use super::version::{Space, Version};

/// The state of one endpoint.
#[derive(Debug, Clone)]
pub struct EndpointStatus {
    pub url: String,
    /// The endpoint's version, or the error.
    pub version: Result<String, String>,
    /// Seconds by which this machine's clock is ahead of the endpoint's, if it sends the time.
    pub ahead_seconds: Option<i64>,
}

/// The keys below the prefix.
#[derive(Debug, Clone)]
pub struct Examined {
    /// The key space that the machines use.
    pub space: Space,
    /// The content of that key space.
    pub view: View,
    /// The content of the other key space, if it is served.
    pub other: Option<View>,
    /// The client URLs of etcd's members.
    pub members: Vec<String>,
}

impl Etcd {
    /// Reads both key spaces.
    ///
    /// # Errors
    /// If etcd does not respond, or the certificate key holds something other than a certificate.
    pub async fn examine(&self) -> Result<Examined> {
        self.endpoints.find().await;
        let chosen = choose(self.api, self.http.version().await?.as_ref())?;
        let members = match chosen.space {
            Space::V2 => self.http.member_urls().await?,
            Space::V3 => self.v3.member_urls().await?,
        };
        Ok(Examined {
            space: chosen.space,
            view: self.store(chosen.space).snapshot().await?,
            other: self.other_view(chosen).await?,
            members,
        })
    }
}

/// Queries all endpoints concurrently for their version and time.
pub async fn ask_each(urls: &[String], tls: Option<&Tls>) -> Vec<EndpointStatus> {
    join_all(urls.iter().map(|url| query_endpoint(url, tls))).await
}

async fn query_endpoint(url: &str, tls: Option<&Tls>) -> EndpointStatus {
    let failed = |error: &anyhow::Error| EndpointStatus {
        url: url.to_owned(),
        version: Err(causes(error)),
        ahead_seconds: None,
    };
    let http = match Http::new(Arc::new(Endpoints::new(&[url.to_owned()])), tls, None) {
        Ok(http) => http,
        Err(error) => return failed(&error),
    };
    let before = now_millis();
    match http.version_and_date().await {
        Err(error) => failed(&error),
        Ok((version, date)) => EndpointStatus {
            url: url.to_owned(),
            version: Ok(version.as_ref().map_or_else(|| "3".to_owned(), Version::to_string)),
            ahead_seconds: date.and_then(|date| ahead_seconds(i64::midpoint(before, now_millis()), &date)),
        },
    }
}

fn now_millis() -> i64 {
    let since = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
    i64::try_from(since.as_millis()).unwrap_or(i64::MAX)
}

/// The `Date` header has whole seconds, so on average it is half a second behind.
fn ahead_seconds(own_millis: i64, date: &str) -> Option<i64> {
    let theirs = jiff::fmt::rfc2822::parse(date).ok()?.timestamp().as_second();
    Some((own_millis - (theirs * 1000 + 500)) / 1000)
}

/// Reads a data directory's incarnation and cluster.
///
/// # Errors
/// If a file cannot be read or is damaged.
pub fn remembered(data_dir: &Path) -> Result<(Option<Incarnation>, LocalState)> {
    let incarnation = read_if_there(&data_dir.join(INCARNATION_FILE))?;
    let incarnation = incarnation.and_then(|bytes| String::from_utf8_lossy(&bytes).trim().parse().ok());
    let path = data_dir.join(disk::STATE_FILE);
    let local = match read_if_there(&path)? {
        Some(bytes) => {
            disk::STATE_FORMAT.decode(&bytes).map_err(|error| error.about(&path, "restore the file"))?
        }
        None => LocalState::default(),
    };
    Ok((incarnation, local))
}

#[cfg(test)]
mod tests {
    use super::{ahead_seconds, ask_each};

    #[test]
    fn computes_clock_skew_from_the_date_header() {
        let date = "Sat, 21 Nov 2026 22:24:04 GMT";
        let second = 1_795_299_844;
        assert_eq!(ahead_seconds(second * 1000 + 999, date), Some(0));
        assert_eq!(ahead_seconds((second + 90) * 1000 + 500, date), Some(90));
        assert_eq!(ahead_seconds((second - 90) * 1000 + 500, date), Some(-90));
        assert_eq!(ahead_seconds(0, "yesterday"), None);
    }

    #[tokio::test]
    async fn an_unreachable_endpoint_is_reported_with_the_reason() {
        let taken = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let url = format!("http://{}", taken.local_addr().unwrap());
        drop(taken);
        let found = ask_each(std::slice::from_ref(&url), None).await;
        assert!(found[0].version.as_ref().unwrap_err().contains(&url), "{found:?}");
    }
}
