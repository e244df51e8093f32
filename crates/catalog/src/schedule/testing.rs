//! Helpers for the tests of placement rules.

use corediscover_base::metadata::Metadata;

pub fn parse_metadata(text: &str) -> Metadata {
    text.split(',')
        .filter_map(|pair| pair.split_once('='))
        .map(|(key, value)| (key.into(), value.into()))
        .collect()
}
