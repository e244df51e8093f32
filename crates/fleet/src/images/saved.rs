//! Keeps the output of `docker save` in a temporary file, from which archives without some of its layers are made.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::io::{Read as _, Seek as _};
use std::ops::Range;
use std::os::unix::fs::FileExt as _;

use anyhow::Context as _;
use serde::Deserialize;

use super::archive::{Archive, CHUNK_BYTES, Sink, TemporaryFile};
use crate::model::layers::Layer;

const MANIFEST: &str = "manifest.json";
const MANIFEST_BYTES_MAX: u64 = 1 << 20;
const TAR_BLOCK_BYTES: u64 = 512;

pub(crate) struct SavedImage {
    file: File,
    index: Index,
}

/// It is empty for an archive in an unknown format, which is then sent whole.
#[derive(Default)]
struct Index {
    layers: Vec<Layer>,
    /// The bytes of each regular file, including its headers.
    ranges: BTreeMap<String, Range<u64>>,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct ManifestEntry {
    layers: Vec<String>,
}

impl SavedImage {
    /// Stores everything that `produce` passes to its sink. `diff_ids` are the image's layers.
    pub(super) fn create(
        diff_ids: &[String],
        produce: impl FnOnce(Sink<'_>) -> anyhow::Result<()>,
    ) -> anyhow::Result<Self> {
        let mut temporary = TemporaryFile::create()?;
        produce(&mut |chunk| temporary.append(chunk))?;
        let mut file = temporary.file;
        file.rewind()?;
        Ok(Self { index: Index::read(&file, diff_ids).unwrap_or_default(), file })
    }

    pub(crate) fn layers(&self) -> &[Layer] {
        &self.index.layers
    }

    /// Compresses everything but the files `omitted`.
    pub(crate) fn without(&self, omitted: &BTreeSet<String>) -> anyhow::Result<Archive> {
        let mut gaps: Vec<&Range<u64>> =
            omitted.iter().filter_map(|path| self.index.ranges.get(path)).collect();
        gaps.sort_by_key(|gap| gap.start);
        Archive::create(|sink| {
            let mut start = 0;
            for gap in gaps {
                self.copy(start..gap.start, sink)?;
                start = gap.end;
            }
            self.copy(start..self.file.metadata()?.len(), sink)
        })
    }

    fn copy(&self, range: Range<u64>, sink: Sink<'_>) -> anyhow::Result<()> {
        let mut buffer = vec![0; CHUNK_BYTES];
        for offset in range.clone().step_by(CHUNK_BYTES) {
            let chunk =
                &mut buffer[..usize::try_from(range.end - offset).unwrap_or(usize::MAX).min(CHUNK_BYTES)];
            self.file.read_exact_at(chunk, offset).context("cannot read the image's temporary file")?;
            sink(chunk)?;
        }
        Ok(())
    }
}

impl Index {
    fn read(file: &File, diff_ids: &[String]) -> Option<Self> {
        let (mut ranges, mut links, mut manifest) = (BTreeMap::new(), BTreeMap::new(), Vec::new());
        let mut start = 0;
        for entry in tar::Archive::new(file).entries_with_seek().ok()? {
            let entry = entry.ok()?;
            let path = String::from_utf8(entry.path_bytes().into_owned()).ok()?;
            let end = entry
                .raw_file_position()
                .checked_add(entry.size())?
                .checked_next_multiple_of(TAR_BLOCK_BYTES)?;
            if let Some(target) = entry.link_name_bytes() {
                // Docker before 25 writes a repeated layer as a link to `../ID/layer.tar`.
                links.insert(path, str::from_utf8(&target).ok()?.trim_start_matches("../").to_owned());
            } else if path == MANIFEST {
                entry.take(MANIFEST_BYTES_MAX).read_to_end(&mut manifest).ok()?;
            } else {
                ranges.insert(path, start..end);
            }
            start = end;
        }
        let [ManifestEntry { layers: paths }] = serde_json::from_slice(&manifest).ok()?;
        let layers = paths.iter().zip(diff_ids).map(|(path, diff_id)| Layer {
            diff_id: diff_id.clone(),
            path: links.get(path).unwrap_or(path).clone(),
        });
        (paths.len() == diff_ids.len()).then(|| Self { layers: layers.collect(), ranges })
    }
}

#[cfg(test)]
mod tests {
    use std::io::Read as _;

    use super::{File, SavedImage};

    /// The long name needs a header of its own.
    fn long_name() -> String {
        format!("{}/layer.tar", "b".repeat(120))
    }

    fn saved(content: &[u8]) -> SavedImage {
        let diff_ids = ["1", "2", "1"].map(str::to_owned);
        SavedImage::create(&diff_ids, |sink| sink(content)).unwrap()
    }

    fn unpacked(saved: &SavedImage, omitted: &[&str]) -> Vec<u8> {
        let archive = saved.without(&omitted.iter().map(|path| (*path).to_owned()).collect()).unwrap();
        let mut content = Vec::new();
        let read = archive.stream(&|_| {}, |pipe| {
            let pipe = File::from(pipe.try_clone_to_owned().unwrap());
            flate2::read::MultiGzDecoder::new(pipe).read_to_end(&mut content).unwrap()
        });
        read.unwrap();
        content
    }

    #[test]
    fn archive_without_a_layer_has_all_other_files() {
        let manifest =
            serde_json::json!([{"Layers": ["a/layer.tar", long_name(), "c/layer.tar"]}]).to_string();
        let mut builder = tar::Builder::new(Vec::new());
        for (path, content) in [
            ("a/layer.tar", vec![1; 100_000]),
            (&long_name(), vec![2; 700]),
            ("manifest.json", manifest.into()),
        ] {
            let mut header = tar::Header::new_gnu();
            header.set_size(content.len() as u64);
            builder.append_data(&mut header, path, &content[..]).unwrap();
        }
        let mut header = tar::Header::new_gnu();
        header.set_entry_type(tar::EntryType::Symlink);
        header.set_size(0);
        builder.append_link(&mut header, "c/layer.tar", "../a/layer.tar").unwrap();
        let whole = builder.into_inner().unwrap();

        let saved = saved(&whole);
        let paths: Vec<&str> = saved.layers().iter().map(|layer| layer.path.as_str()).collect();
        assert_eq!(paths, ["a/layer.tar", &long_name(), "a/layer.tar"]);
        assert!(unpacked(&saved, &[]) == whole);
        let rest = unpacked(&saved, &[&long_name()]);
        let mut rest = tar::Archive::new(&rest[..]);
        let name =
            |entry: std::io::Result<tar::Entry<'_, _>>| entry.unwrap().path().unwrap().display().to_string();
        let names: Vec<String> = rest.entries().unwrap().map(name).collect();
        assert_eq!(names, ["a/layer.tar", "manifest.json", "c/layer.tar"]);
    }

    #[test]
    fn unknown_format_is_sent_whole() {
        let saved = saved(b"not an archive");
        assert!(saved.layers().is_empty());
        assert_eq!(unpacked(&saved, &[]), b"not an archive");
    }
}
