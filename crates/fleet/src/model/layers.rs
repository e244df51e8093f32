//! Decides which layers of a saved image a machine does not need.
//!
//! `docker load` never opens the file of a layer that it has. Docker's two image stores differ in what that means.

use std::collections::BTreeSet;

/// A layer of a saved image.
#[derive(Debug, Clone)]
pub(crate) struct Layer {
    /// The digest of the uncompressed content.
    pub(crate) diff_id: String,
    /// The file in the archive. Equal layers share one.
    pub(crate) path: String,
}

/// The layers in a machine's engine.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) enum Stock {
    #[default]
    Unknown,
    /// The diff ids of each image. The classic store has a layer only on top of the same lower layers.
    Classic(Vec<Vec<String>>),
    /// The digests of all blobs. containerd needs the same bytes, so a layer that it has pulled in compressed form does not
    /// replace an uncompressed one. The image would run, but could not be saved for another machine.
    Containerd(BTreeSet<String>),
}

impl Stock {
    /// Parses the output of `list-layers.sh`.
    pub(crate) fn parse(output: &str) -> Self {
        let mut lines = output.lines();
        match lines.next() {
            Some("classic") => Self::Classic(
                lines.map(|line| line.split_whitespace().map(str::to_owned).collect()).collect(),
            ),
            Some("containerd") => Self::Containerd(lines.map(str::to_owned).collect()),
            _ => Self::Unknown,
        }
    }

    /// The files that can be left out of the archive. `layers` begins with the lowest one.
    pub(crate) fn unneeded(&self, layers: &[Layer]) -> BTreeSet<String> {
        let paths = |layers: &[Layer]| layers.iter().map(|layer| layer.path.clone()).collect::<BTreeSet<_>>();
        match self {
            Self::Unknown => BTreeSet::new(),
            Self::Classic(images) => {
                let shared = |image: &Vec<String>| {
                    image.iter().zip(layers).take_while(|(diff_id, layer)| **diff_id == layer.diff_id).count()
                };
                let (present, missing) = layers.split_at(images.iter().map(shared).max().unwrap_or(0));
                &paths(present) - &paths(missing)
            }
            Self::Containerd(blobs) => {
                let is_present = |path: &String| {
                    path.strip_prefix("blobs/").is_some_and(|blob| blobs.contains(&blob.replace('/', ":")))
                };
                paths(layers).into_iter().filter(is_present).collect()
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{Layer, Stock};

    /// Each letter is a layer.
    fn unneeded(stock: &str, image: &str) -> String {
        let layer = |name| Layer { diff_id: format!("sha256:{name}"), path: format!("blobs/sha256/{name}") };
        let layers: Vec<Layer> = image.chars().map(layer).collect();
        Stock::parse(stock).unneeded(&layers).iter().filter_map(|path| path.chars().next_back()).collect()
    }

    #[test]
    fn classic_store_needs_all_layers_above_the_first_difference() {
        let stock = "classic\nsha256:a \n\nsha256:a sha256:b sha256:c sha256:d \n";
        assert_eq!(unneeded(stock, "abxd"), "ab");
        assert_eq!(unneeded(stock, "bcd"), "");
        assert_eq!(unneeded(stock, "abc"), "abc");
    }

    #[test]
    fn file_is_sent_if_a_higher_layer_shares_it() {
        assert_eq!(unneeded("classic\nsha256:a sha256:b \n", "abxa"), "b");
    }

    #[test]
    fn containerd_needs_only_the_blobs_that_it_lacks() {
        assert_eq!(unneeded("containerd\nsha256:a\nsha256:d\n", "abxd"), "ad");
        let legacy = [Layer { diff_id: "sha256:a".into(), path: "1234/layer.tar".into() }];
        assert!(Stock::parse("containerd\nsha256:a\n").unneeded(&legacy).is_empty());
    }

    #[test]
    fn unknown_engine_gets_everything() {
        assert_eq!(unneeded("", "ab"), "");
        assert_eq!(unneeded("classic\n", "ab"), "");
    }
}
