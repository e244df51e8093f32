//! Reads, lists and writes the files of a repository.

use std::fs;
use std::io::{self, ErrorKind, SeekFrom};
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::Context as _;
use bytes::Bytes;
use corediscover_host::files::{create_private_folder, sync_folder};
use corediscover_host::{runtime, web};
use http_body_util::combinators::UnsyncBoxBody;
use http_body_util::{BodyExt as _, Full, StreamBody};
use hyper::body::{Frame, Incoming};
use hyper::header::{CONTENT_LENGTH, CONTENT_RANGE, CONTENT_TYPE, HeaderValue};
use hyper::{Response, StatusCode};
use ring::digest::{Context, SHA256};
use serde::Serialize;
use tempfile::NamedTempFile;
use tokio::io::{AsyncReadExt as _, AsyncSeekExt as _, AsyncWriteExt as _};
use tokio::time::timeout;

use crate::model::rest::{self, is_digest};
use crate::paths;

/// restic's packs have about 16 MiB.
pub(super) const FILE_BYTES_MAX: u64 = 256 << 20;
pub(super) const LOCK_BYTES_MAX: u64 = 4096;
const CHUNK_BYTES: usize = 256 << 10;
const BODY_TIMEOUT: Duration = Duration::from_mins(1);
/// The type of a listing that includes the sizes.
const LISTING_TYPE: &str = "application/vnd.x.restic.rest.v2";

pub(super) type Body = UnsyncBoxBody<Bytes, io::Error>;

pub(super) struct Refusal {
    pub status: StatusCode,
    pub reason: String,
}

impl Refusal {
    pub(super) fn new(status: StatusCode, reason: impl Into<String>) -> Self {
        Self { status, reason: reason.into() }
    }

    pub(super) fn not_found() -> Self {
        Self::new(StatusCode::NOT_FOUND, "it has no such repository or file")
    }
}

impl From<anyhow::Error> for Refusal {
    fn from(error: anyhow::Error) -> Self {
        Self::new(StatusCode::INTERNAL_SERVER_ERROR, web::message(&error))
    }
}

impl From<io::Error> for Refusal {
    fn from(error: io::Error) -> Self {
        if error.kind() == ErrorKind::NotFound { Self::not_found() } else { anyhow::Error::new(error).into() }
    }
}

pub(super) fn text(status: StatusCode, content: String) -> Response<Body> {
    let mut response = Response::new(Full::from(content).map_err(|never| never).boxed_unsync());
    *response.status_mut() = status;
    response
}

#[derive(Serialize)]
struct Listed {
    name: String,
    size: u64,
}

pub(super) async fn list(directory: PathBuf) -> Result<Response<Body>, Refusal> {
    let mut files = Vec::new();
    let work = move || add_files(&directory, &mut files).map(|()| files);
    let files = runtime::spawn_blocking(work).await.map_err(anyhow::Error::new)??;
    let mut response = text(StatusCode::OK, serde_json::to_string(&files).map_err(anyhow::Error::new)?);
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static(LISTING_TYPE));
    Ok(response)
}

/// The packs are spread over subdirectories.
fn add_files(directory: &Path, files: &mut Vec<Listed>) -> io::Result<()> {
    for entry in fs::read_dir(directory)? {
        let entry = entry?;
        let name = entry.file_name().to_string_lossy().into_owned();
        match entry.metadata() {
            Ok(found) if found.is_dir() => add_files(&entry.path(), files)?,
            Ok(found) if is_digest(&name) => files.push(Listed { name, size: found.len() }),
            Err(error) if error.kind() != ErrorKind::NotFound => return Err(error),
            _ => {}
        }
    }
    Ok(())
}

pub(super) async fn read(path: &Path, range: Option<&HeaderValue>) -> Result<Response<Body>, Refusal> {
    let mut file = tokio::fs::File::open(path).await?;
    let length = file.metadata().await?.len();
    let (mut response, mut selected) = (Response::builder(), 0..length);
    if let Some(header) = range {
        selected = rest::range(header.to_str().unwrap_or_default(), length).ok_or_else(|| {
            Refusal::new(StatusCode::RANGE_NOT_SATISFIABLE, "the file is shorter than the range")
        })?;
        let shown = format!("bytes {}-{}/{length}", selected.start, selected.end - 1);
        response = response.status(StatusCode::PARTIAL_CONTENT).header(CONTENT_RANGE, shown);
    }
    file.seek(SeekFrom::Start(selected.start)).await?;
    let count = selected.end - selected.start;
    let chunks = futures_util::stream::try_unfold(file.take(count), |mut rest| async move {
        let mut chunk = Vec::with_capacity(CHUNK_BYTES);
        Ok((rest.read_buf(&mut chunk).await? > 0).then(|| (Frame::data(Bytes::from(chunk)), rest)))
    });
    Ok(response
        .header(CONTENT_LENGTH, count)
        .body(StreamBody::new(chunks).boxed_unsync())
        .map_err(anyhow::Error::new)?)
}

/// The file appears only when it is complete, on the disk, and has the digest in its name. An existing file is therefore
/// replaced only by the content that it should have.
pub(super) async fn write(
    mut body: Incoming,
    repository: &Path,
    path: &Path,
    name: &str,
    bytes_max: u64,
) -> Result<Response<Body>, Refusal> {
    if !repository.join("config").exists() {
        return Err(Refusal::not_found());
    }
    let (file, unfinished) = NamedTempFile::new_in(unfinished_directory()?)?.into_parts();
    let (mut file, mut digest, mut length) = (tokio::fs::File::from_std(file), Context::new(&SHA256), 0);
    let invalid = |reason: &str| Refusal::new(StatusCode::BAD_REQUEST, reason);
    while let Some(frame) =
        timeout(BODY_TIMEOUT, body.frame()).await.map_err(|_| invalid("the upload has stalled"))?
    {
        let Ok(chunk) = frame.map_err(|_| invalid("the upload is incomplete"))?.into_data() else { continue };
        length += chunk.len() as u64;
        if length > bytes_max {
            return Err(Refusal::new(
                StatusCode::PAYLOAD_TOO_LARGE,
                format!("the limit is {bytes_max} bytes"),
            ));
        }
        digest.update(&chunk);
        file.write_all(&chunk).await?;
    }
    if digest.finish().as_ref().iter().map(|byte| format!("{byte:02x}")).collect::<String>() != name {
        return Err(invalid("the content does not match its name"));
    }
    // Only the flush reports the error of the last write.
    file.flush().await?;
    file.sync_all().await?;
    let path = path.to_owned();
    let publish = move || {
        unfinished.persist(&path).map_err(|error| error.error)?;
        sync_folder(path.parent().unwrap_or(&path))
    };
    runtime::spawn_blocking(publish).await.map_err(anyhow::Error::new)??;
    Ok(text(StatusCode::OK, String::new()))
}

pub(super) async fn delete(path: &Path) -> Result<Response<Body>, Refusal> {
    tokio::fs::remove_file(path).await?;
    Ok(text(StatusCode::OK, String::new()))
}

/// It is on the disk of the repositories. The service empties it when it starts.
fn unfinished_directory() -> anyhow::Result<PathBuf> {
    paths::state(paths::UNFINISHED)
}

/// Lets `fill` prepare a directory, and then gives it its name, so that a crash leaves no half of it.
pub(super) fn create_directory(
    path: &Path,
    fill: impl FnOnce(&Path) -> anyhow::Result<()>,
) -> anyhow::Result<()> {
    let unfinished = tempfile::tempdir_in(unfinished_directory()?).context("cannot create a directory")?;
    fill(unfinished.path())?;
    create_private_folder(path.parent().unwrap_or(path))?;
    fs::rename(unfinished.path(), path).with_context(|| format!("cannot create {}", path.display()))?;
    rustix::fs::syncfs(fs::File::open(path)?)
        .with_context(|| format!("cannot write {} to the disk", path.display()))
}
