//! Uploads, lists and deletes a cluster's snapshots in S3-compatible storage.

use std::collections::BTreeSet;
use std::time::Duration;

use anyhow::{Context as _, anyhow, ensure};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use corediscover_catalog::backups::{Settings, StoredSnapshot, Upload};
use corediscover_host::tls::Authorities;
use corediscover_host::web;
use md5::{Digest as _, Md5};
use percent_encoding::percent_decode_str;
use reqwest::RequestBuilder;
use rusty_s3::actions::{ListObjectsV2, ListObjectsV2Response};
use rusty_s3::{Credentials, S3Action as _, UrlStyle};
use url::Url;

use crate::encryption;
use crate::model::names;
use crate::model::retention::outdated;

const REQUEST_TIMEOUT: Duration = Duration::from_mins(1);
/// An upload may take one more second for this many bytes.
const BYTES_PER_SECOND_MIN: u64 = 50_000;
const SIGNATURE_LIFETIME: Duration = Duration::from_mins(15);
const RESPONSE_BYTES_MAX: usize = 4 << 20;
/// A page has up to 1,000 objects. Any further objects are deleted after later uploads.
const PAGES_MAX: usize = 20;
const FIELD_BYTES_MAX: usize = 512;
/// The start of a test object's name. It sorts before the snapshots, so the last object in a listing is still a snapshot.
const TEST_OBJECT: &str = "access-test-";

/// An encrypted snapshot.
pub struct Object {
    pub snapshot: StoredSnapshot,
    content: Vec<u8>,
    /// The server verifies this checksum. A bucket with Object Lock requires it.
    md5: String,
}

impl Object {
    /// Encrypts a snapshot, which takes long if it is large.
    pub fn new(snapshot: &StoredSnapshot, plain: &[u8], upload: &Upload) -> anyhow::Result<Self> {
        let content = encryption::encrypt(&upload.recipients, plain)?;
        let name = names::format(snapshot.time, snapshot.index, names::ENCRYPTED);
        let snapshot = StoredSnapshot { name, bytes: content.len() as u64, ..*snapshot };
        Ok(Self { snapshot, md5: STANDARD.encode(Md5::digest(&content)), content })
    }
}

/// Checks everything that needs no request.
pub fn check(upload: &Upload) -> anyhow::Result<()> {
    let fields = [
        ("URL", &*upload.url),
        ("access key id", &upload.access_key_id),
        ("secret key", upload.secret_access_key.expose()),
    ];
    for (name, value) in
        fields.into_iter().chain((!upload.region.is_empty()).then_some(("region", &*upload.region)))
    {
        ensure!(
            (1..=FIELD_BYTES_MAX).contains(&value.len()) && value.bytes().all(|byte| byte.is_ascii_graphic()),
            "the {name} must have 1 to {FIELD_BYTES_MAX} ASCII characters, and no spaces"
        );
    }
    locate(upload)?;
    if let Some(ca) = &upload.ca {
        ensure!(!ca.contains("PRIVATE KEY"), "the CA file must not contain a private key");
        Authorities::from_pem(ca).context("cannot use the CA file")?;
    }
    encryption::encrypt(&upload.recipients, &[]).map(drop)
}

/// Returns the bucket and the prefix of its keys, on the assumption that the URL's path begins with the bucket.
fn locate(upload: &Upload) -> anyhow::Result<(rusty_s3::Bucket, String)> {
    const FORM: &str =
        "write the URL as https://HOST/BUCKET, https://HOST/BUCKET/PREFIX or https://BUCKET.HOST/PREFIX";
    let mut url =
        Url::parse(&upload.url).ok().filter(|url| ["http", "https"].contains(&url.scheme())).context(FORM)?;
    ensure!(url.username().is_empty() && url.password().is_none(), "the URL must not contain credentials");
    ensure!(url.query().is_none() && url.fragment().is_none(), FORM);
    let path = url.path().to_owned();
    ensure!(
        path.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"/-_.".contains(&byte)),
        "the bucket and the prefix may contain only letters, digits and `/-_.`"
    );
    let mut parts = path.split('/').filter(|part| !part.is_empty());
    let name = parts.next().context(FORM)?.to_owned();
    let region = match url.host_str().unwrap_or_default().split('.').collect::<Vec<_>>()[..] {
        _ if !upload.region.is_empty() => upload.region.clone(),
        ["s3", .., region, "amazonaws", "com"]
        | [.., "s3", region, "amazonaws", "com"]
        | [.., "s3", "dualstack", region, "amazonaws", "com"] => region.to_owned(),
        // Most other servers accept this region.
        _ => "us-east-1".to_owned(),
    };
    url.set_path("/");
    Ok((
        rusty_s3::Bucket::new(url, UrlStyle::Path, name, region)?,
        parts.map(|part| format!("{part}/")).collect(),
    ))
}

/// The bucket that the first label of the host name would name, at the same server.
fn in_host_name(signer: &rusty_s3::Bucket) -> Option<rusty_s3::Bucket> {
    let (name, host) = signer.base_url().domain()?.split_once('.')?;
    let mut endpoint = signer.base_url().join("/").ok()?;
    endpoint.set_host(Some(host)).ok()?;
    rusty_s3::Bucket::new(endpoint, UrlStyle::VirtualHost, name.to_owned(), signer.region().to_owned()).ok()
}

/// The objects of one cluster.
pub struct Bucket {
    client: reqwest::Client,
    signer: rusty_s3::Bucket,
    credentials: Credentials,
    prefix: String,
}

/// The place of a [`Bucket`]'s objects, for another S3 client.
pub struct Location {
    /// `SCHEME://ENDPOINT/BUCKET/PREFIX/`, even if requests have the bucket in the host name.
    pub url: String,
    pub region: String,
    pub is_in_host_name: bool,
    /// The names of the objects with the prefix; `None` if there are more than a few.
    pub names: Option<Vec<String>>,
}

impl Bucket {
    pub async fn open(upload: &Upload, cluster: &str) -> anyhow::Result<Self> {
        let (signer, prefix) = locate(upload)?;
        Ok(Self {
            client: web::client(upload.ca.as_deref()).await?.timeout(REQUEST_TIMEOUT).build()?,
            signer,
            credentials: Credentials::new(&upload.access_key_id, upload.secret_access_key.expose()),
            prefix: format!("{prefix}{cluster}/"),
        })
    }

    pub async fn put(&self, Object { snapshot, content, md5 }: Object) -> anyhow::Result<()> {
        self.write(&snapshot.name, content, &md5).await
    }

    /// Writes a small object that only the upload's recipients can read.
    pub async fn put_encrypted(&self, name: &str, plain: &[u8], upload: &Upload) -> anyhow::Result<()> {
        self.put_as_is(name, encryption::encrypt(&upload.recipients, plain)?).await
    }

    /// Writes a small object that is encrypted already.
    pub async fn put_as_is(&self, name: &str, content: Vec<u8>) -> anyhow::Result<()> {
        let md5 = STANDARD.encode(Md5::digest(&content));
        self.write(name, content, &md5).await
    }

    /// Finds out by a listing how the URL has to be read, as `list` does.
    pub async fn locate(&self) -> anyhow::Result<Location> {
        let Self { signer, prefix, .. } = self;
        let (region, base) = (signer.region().to_owned(), signer.base_url());
        let error = match self.few_names(signer, prefix).await {
            Ok(names) => {
                return Ok(Location {
                    url: format!("{base}{prefix}"),
                    region,
                    is_in_host_name: false,
                    names,
                });
            }
            Err(error) => error,
        };
        let Some(other) = in_host_name(signer) else { return Err(error) };
        let prefix = format!("{}/{prefix}", signer.name());
        let names = self.few_names(&other, &prefix).await.or(Err(error))?;
        let endpoint = other.base_url().as_str().replacen(&format!("//{}.", other.name()), "//", 1);
        Ok(Location {
            url: format!("{endpoint}{}/{prefix}", other.name()),
            region,
            is_in_host_name: true,
            names,
        })
    }

    async fn few_names(
        &self,
        signer: &rusty_s3::Bucket,
        prefix: &str,
    ) -> anyhow::Result<Option<Vec<String>>> {
        let mut action = signer.list_objects_v2(Some(&self.credentials));
        action.with_prefix(prefix);
        action.with_max_keys(10);
        let (_, body) = send(self.client.get(action.sign(SIGNATURE_LIFETIME))).await?;
        let page = parse_listing(&body)?;
        let keys = page.contents.iter().map(|object| percent_decode_str(&object.key).decode_utf8_lossy());
        let names: Option<Vec<String>> =
            keys.map(|key| key.strip_prefix(prefix).map(str::to_owned)).collect();
        Ok(names.filter(|_| page.next_continuation_token.is_none_or(|token| token.is_empty())))
    }

    /// Makes the same kinds of requests as an upload, with a small object. The name contains `now`, because credentials that
    /// may only create objects cannot replace an earlier one.
    pub async fn test_access(&self, keep_all: bool, now: i64) -> anyhow::Result<()> {
        let content = b"corediscover wrote this object to test its credentials. You can delete it.\n";
        let name = format!("{TEST_OBJECT}{now}");
        let md5 = STANDARD.encode(Md5::digest(content));
        self.write(&name, content.to_vec(), &md5).await.context("cannot write a test object")?;
        if !keep_all {
            let advice = "(--keep-all-uploads needs only the permission to write)";
            self.delete(&name).await.with_context(|| format!("cannot delete the test object {advice}"))?;
            self.list().await.with_context(|| format!("cannot list the objects {advice}"))?;
        }
        Ok(())
    }

    async fn write(&self, name: &str, content: Vec<u8>, md5: &str) -> anyhow::Result<()> {
        let key = format!("{}{name}", self.prefix);
        let mut action = self.signer.put_object(Some(&self.credentials), &key);
        action.headers_mut().insert("content-md5", md5);
        let timeout = REQUEST_TIMEOUT + Duration::from_secs(content.len() as u64 / BYTES_PER_SECOND_MIN);
        let request =
            self.client.put(action.sign(SIGNATURE_LIFETIME)).header("content-md5", md5).timeout(timeout);
        let (has_etag, _) = send(request.body(content)).await?;
        // A web console at a mistaken port can respond to any request with status 200.
        ensure!(has_etag, "the response has no ETag, so the server is not S3-compatible storage");
        Ok(())
    }

    /// Deletes the snapshots that are no longer kept, and returns the others. `current` has just been uploaded.
    pub async fn prune(
        &self,
        current: &StoredSnapshot,
        settings: &Settings,
    ) -> anyhow::Result<Vec<StoredSnapshot>> {
        let mut kept = self.list().await?;
        // Some servers list a new object only after a while.
        kept.retain(|snapshot| snapshot.name != current.name);
        kept.insert(current.clone());
        for old in outdated(&Vec::from_iter(kept.clone()), &current.name, settings) {
            self.delete(&old.name).await?;
            kept.remove(old);
        }
        Ok(kept.into_iter().collect())
    }

    /// A URL does not show whether its bucket is in the path or in the host name. Objects have the same URLs in both cases,
    /// but listings do not, so the second reading is tried if the first fails.
    async fn list(&self) -> anyhow::Result<BTreeSet<StoredSnapshot>> {
        let error = match self.list_in(&self.signer, &self.prefix).await {
            Ok(snapshots) => return Ok(snapshots),
            Err(error) => error,
        };
        let Some(signer) = in_host_name(&self.signer) else { return Err(error) };
        self.list_in(&signer, &format!("{}/{}", self.signer.name(), self.prefix)).await.or(Err(error))
    }

    async fn list_in(
        &self,
        signer: &rusty_s3::Bucket,
        prefix: &str,
    ) -> anyhow::Result<BTreeSet<StoredSnapshot>> {
        let (mut snapshots, mut token) = (BTreeSet::new(), None);
        for _ in 0..PAGES_MAX {
            let mut action = signer.list_objects_v2(Some(&self.credentials));
            action.with_prefix(format!("{prefix}{}", names::PREFIX));
            if let Some(token) = token.take() {
                action.with_continuation_token(token);
            }
            let (_, body) = send(self.client.get(action.sign(SIGNATURE_LIFETIME))).await?;
            let page = parse_listing(&body)?;
            snapshots.extend(page.contents.iter().filter_map(|object| {
                let key = percent_decode_str(&object.key).decode_utf8_lossy();
                names::parse(key.strip_prefix(prefix)?, names::ENCRYPTED, object.size.unwrap_or_default())
            }));
            token = page.next_continuation_token.filter(|token| !token.is_empty());
            if token.is_none() {
                break;
            }
        }
        Ok(snapshots)
    }

    pub async fn delete(&self, name: &str) -> anyhow::Result<()> {
        let key = format!("{}{name}", self.prefix);
        let url = self.signer.delete_object(Some(&self.credentials), &key).sign(SIGNATURE_LIFETIME);
        send(self.client.delete(url)).await.map(drop)
    }
}

/// Google Cloud Storage uses another XML namespace than S3, and the parser accepts only that of S3.
fn parse_listing(body: &str) -> anyhow::Result<ListObjectsV2Response> {
    let body =
        body.replacen("http://doc.s3.amazonaws.com/2006-03-01", "http://s3.amazonaws.com/doc/2006-03-01/", 1);
    ListObjectsV2::parse_response(&body).context("cannot parse the list of objects")
}

/// Returns whether the response has an `ETag`, and its body. Errors omit the URL, whose signature permits the request.
async fn send(request: RequestBuilder) -> anyhow::Result<(bool, String)> {
    let response = request.send().await.map_err(|error| {
        let message = web::message(&error.without_url().into());
        let advice =
            if message.contains("UnknownIssuer") { " (a private CA needs --upload-ca-file)" } else { "" };
        anyhow!("{message}{advice}")
    })?;
    let (status, has_etag) = (response.status(), response.headers().contains_key("etag"));
    let body = String::from_utf8_lossy(&web::body(response, RESPONSE_BYTES_MAX).await?).into_owned();
    let element = |tag: &str| Some(format!(": {}", body.split_once(tag)?.1.split('<').next()?));
    let details: String = ["<Code>", "<Message>"].into_iter().filter_map(element).collect();
    let advice = if details.starts_with(": Authorization") || status.is_redirection() {
        " (check --region)"
    } else {
        ""
    };
    ensure!(status.is_success(), "the server responded with status {status}{details}{advice}");
    Ok((has_etag, body))
}

#[cfg(test)]
mod tests {
    use super::{Upload, in_host_name, locate};

    #[test]
    fn aws_region_is_found_wherever_the_bucket_is() {
        for (url, region) in [
            ("https://s3.eu-west-1.amazonaws.com/bucket", "eu-west-1"),
            ("https://my.bucket.s3.eu-west-1.amazonaws.com/prefix", "eu-west-1"),
            ("https://bucket.s3.dualstack.eu-west-1.amazonaws.com/prefix", "eu-west-1"),
            ("https://bucket.s3.amazonaws.com/prefix", "us-east-1"),
        ] {
            let (bucket, _) = locate(&Upload { url: url.to_owned(), ..Upload::default() }).unwrap();
            assert_eq!(bucket.region(), region, "{url}");
            // Both readings must send the credentials to the same server.
            assert_eq!(in_host_name(&bucket).unwrap().base_url(), &bucket.base_url().join("/").unwrap());
        }
    }
}
