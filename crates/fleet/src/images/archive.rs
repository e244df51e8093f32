//! Keeps a saved image in a compressed temporary file, which several uploads can read at once.

use std::fs::File;
use std::io::{self, Write as _};
use std::os::fd::{AsFd as _, BorrowedFd};
use std::os::unix::fs::FileExt as _;
use std::path::PathBuf;

use anyhow::{Context as _, anyhow};
use corediscover_host::hint::WithHint as _;
use flate2::Compression;
use flate2::write::GzEncoder;

/// Each block becomes one gzip member, so that layers that are already compressed can be stored as they are.
const BLOCK_BYTES: usize = 1 << 20;
/// The part of a block that is compressed to find out whether compression pays.
const SAMPLE_BYTES: usize = 16 << 10;
pub(super) const CHUNK_BYTES: usize = 64 << 10;
const SPACE_ADVICE: &str = "set TMPDIR to a writable directory with room for twice the image";

/// Receives the chunks of a stream.
pub(super) type Sink<'a> = &'a mut dyn FnMut(&[u8]) -> anyhow::Result<()>;

pub(crate) struct Archive {
    file: File,
    pub(crate) bytes: u64,
}

impl Archive {
    /// Stores everything that `produce` passes to its sink.
    pub(super) fn create(produce: impl FnOnce(Sink<'_>) -> anyhow::Result<()>) -> anyhow::Result<Self> {
        let mut temporary = TemporaryFile::create()?;
        let mut append = |block: &[u8]| temporary.append(&compress(block)?);
        let mut block = Vec::new();
        produce(&mut |chunk| {
            block.extend_from_slice(chunk);
            if block.len() >= BLOCK_BYTES {
                append(&block)?;
                block.clear();
            }
            Ok(())
        })?;
        if !block.is_empty() {
            append(&block)?;
        }
        Ok(Self { bytes: temporary.file.metadata()?.len(), file: temporary.file })
    }

    /// Gives `consume` a pipe with the archive's content. It may return before it has read everything.
    pub(super) fn stream<T>(
        &self,
        progress: &(dyn Fn(u64) + Sync),
        consume: impl FnOnce(BorrowedFd<'_>) -> T,
    ) -> anyhow::Result<T> {
        let (reader, mut writer) = io::pipe().context("cannot create a pipe")?;
        std::thread::scope(|scope| {
            let feeder = scope.spawn(move || -> io::Result<()> {
                let (mut chunk, mut offset) = (vec![0; CHUNK_BYTES], 0);
                loop {
                    let count = self.file.read_at(&mut chunk, offset)?;
                    if count == 0 || writer.write_all(&chunk[..count]).is_err() {
                        return Ok(());
                    }
                    offset += count as u64;
                    progress(count as u64);
                }
            });
            let result = consume(reader.as_fd());
            drop(reader);
            let fed = feeder.join().map_err(|_| anyhow!("the thread that reads the image panicked"))?;
            fed.context("cannot read the image's temporary file").map(|()| result)
        })
    }
}

/// The file has no name, so other users cannot open it, and it disappears even if the process is killed.
pub(super) struct TemporaryFile {
    pub(super) file: File,
    directory: PathBuf,
}

impl TemporaryFile {
    /// Prefers /var/tmp, because /tmp is often in memory.
    pub(super) fn create() -> anyhow::Result<Self> {
        let create = |directory: PathBuf| {
            let file = tempfile::tempfile_in(&directory)
                .with_context(|| format!("cannot create a file in {} on this computer", directory.display()));
            file.hint(SPACE_ADVICE).map(|file| Self { file, directory })
        };
        match std::env::var_os("TMPDIR").filter(|path| !path.is_empty()) {
            Some(directory) => create(directory.into()),
            None => create("/var/tmp".into()).or_else(|_| create("/tmp".into())),
        }
    }

    pub(super) fn append(&mut self, bytes: &[u8]) -> anyhow::Result<()> {
        let written = self.file.write_all(bytes);
        written
            .with_context(|| format!("cannot write to {} on this computer", self.directory.display()))
            .hint(SPACE_ADVICE)
    }
}

fn compress(block: &[u8]) -> io::Result<Vec<u8>> {
    let gzip = |bytes: &[u8], level| {
        let mut encoder = GzEncoder::new(Vec::new(), level);
        encoder.write_all(bytes)?;
        encoder.finish()
    };
    let sample = &block[..block.len().min(SAMPLE_BYTES)];
    let pays = gzip(sample, Compression::fast())?.len() < sample.len() * 9 / 10;
    gzip(block, if pays { Compression::fast() } else { Compression::none() })
}

#[cfg(test)]
mod tests {
    use std::io::Read as _;
    use std::sync::atomic::{AtomicU64, Ordering};

    use ring::rand::{SecureRandom as _, SystemRandom};

    use super::{Archive, BLOCK_BYTES, File};

    #[test]
    fn reader_gets_the_whole_content_after_another_one_gave_up() {
        let mut content = vec![0; BLOCK_BYTES * 3 / 2];
        SystemRandom::new().fill(&mut content[..BLOCK_BYTES]).unwrap();
        let archive = Archive::create(|sink| content.chunks(5000).try_for_each(sink)).unwrap();
        assert!(archive.bytes < BLOCK_BYTES as u64 * 11 / 10);
        archive.stream(&|_| {}, |_| ()).unwrap();
        let (sent, mut received) = (AtomicU64::new(0), Vec::new());
        let count = |bytes| {
            sent.fetch_add(bytes, Ordering::Relaxed);
        };
        let read = archive.stream(&count, |pipe| {
            let pipe = File::from(pipe.try_clone_to_owned().unwrap());
            flate2::read::MultiGzDecoder::new(pipe).read_to_end(&mut received).unwrap()
        });
        assert!(read.is_ok() && received == content);
        assert_eq!(sent.into_inner(), archive.bytes);
    }
}
