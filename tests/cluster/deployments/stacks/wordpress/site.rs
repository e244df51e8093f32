//! A client of the blog's REST API, with the cookies of its administrator.

use std::collections::BTreeSet;

use serde::Deserialize;
use serde::de::DeserializeOwned;
use tempfile::NamedTempFile;

use crate::deployments::assert_has;
use crate::deployments::stacks::{curl, curl_json};
use crate::machines::{Machine, TIMEOUT};
use crate::wait::until_ok;

const URL: &str = "http://blog.test";
const PASSWORD: &str = "correct-horse-battery";
/// The largest page that the API allows.
const PAGE_SIZE: usize = 100;

#[derive(Clone, Debug, Deserialize, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Post {
    id: u64,
    slug: String,
}

#[derive(Deserialize)]
struct Media {
    source_url: String,
}

pub(super) struct Upload {
    url: String,
    pub(super) content: String,
}

pub(super) struct Site {
    /// The option that makes curl connect to the machine instead of resolving the blog's name.
    connect_to: String,
    cookies: NamedTempFile,
    /// The header without which the API ignores the cookies.
    nonce: String,
}

impl Site {
    /// Completes the installer's form, and logs in.
    pub(super) fn install(machine: &Machine) -> Self {
        let connect_to = format!("::{}:", machine.address);
        let mut site = Self { connect_to, cookies: NamedTempFile::new().unwrap(), nonce: String::new() };
        until_ok(TIMEOUT, || site.get("/wp-admin/install.php"));
        let form = format!(
            "weblog_title=Blog&user_name=admin&admin_email=admin@blog.test\
             &admin_password={PASSWORD}&admin_password2={PASSWORD}"
        );
        let installer = format!("{URL}/wp-admin/install.php?step=2");
        assert_has(&curl(&site.with_session(&["-d", &form, &installer])).unwrap(), "Success!");
        let (login, jar) = (format!("log=admin&pwd={PASSWORD}"), site.cookies.path().to_str().unwrap());
        curl(&site.with_session(&["-c", jar, "-d", &login, &format!("{URL}/wp-login.php")])).unwrap();
        site.nonce =
            format!("X-WP-Nonce: {}", site.get("/wp-admin/admin-ajax.php?action=rest-nonce").unwrap());
        site
    }

    pub(super) fn get(&self, path: &str) -> Result<String, String> {
        curl(&self.with_session(&[&format!("{URL}{path}")]))
    }

    pub(super) fn publish(&self, number: usize) -> Result<Post, String> {
        self.api("posts&_fields=id,slug", &["-d", &format!("status=publish&title=Post+{number}")])
    }

    pub(super) fn read(&self, post: &Post) -> Result<Post, String> {
        self.api(&format!("posts/{}&_fields=id,slug", post.id), &[])
    }

    pub(super) fn posts(&self) -> Result<BTreeSet<Post>, String> {
        let mut posts = BTreeSet::new();
        loop {
            // In this order, a post that is published meanwhile moves no other post to an earlier page.
            let query = format!("orderby=id&order=asc&per_page={PAGE_SIZE}&offset={}", posts.len());
            let page: Vec<Post> = self.api(&format!("posts&_fields=id,slug&{query}"), &[])?;
            let is_last = page.len() < PAGE_SIZE;
            posts.extend(page);
            if is_last {
                return Ok(posts);
            }
        }
    }

    /// Adds a file to the media library.
    pub(super) fn upload(&self, name: &str, content: &str) -> Upload {
        let part = format!("file=\"{content}\";filename={name}.txt");
        let media: Media = self.api("media&_fields=source_url", &["-F", &part]).unwrap();
        Upload { url: media.source_url, content: content.to_owned() }
    }

    pub(super) fn download(&self, upload: &Upload) -> Result<String, String> {
        self.get(upload.url.strip_prefix(URL).unwrap())
    }

    fn api<T: DeserializeOwned>(&self, route: &str, options: &[&str]) -> Result<T, String> {
        let url = format!("{URL}/?rest_route=/wp/v2/{route}");
        curl_json(&self.with_session(&[&["-H", &self.nonce, &url], options].concat()))
    }

    fn with_session<'a>(&'a self, arguments: &[&'a str]) -> Vec<&'a str> {
        let cookies = self.cookies.path().to_str().unwrap();
        // A dropped SYN would otherwise delay the next attempt, and make an outage seem longer.
        [&["--connect-to", &self.connect_to, "--connect-timeout", "5", "-b", cookies], arguments].concat()
    }
}
