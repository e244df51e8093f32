//! The released signatures of the provisioning functions that now use `FullSpec` or `FullDraft`.

#![allow(clippy::missing_errors_doc, reason = "the wrapped functions document their errors")]

use corediscover_base::architecture::Architecture;
use corediscover_provision::model::binary::Binary;
use corediscover_provision::model::butane::Variant;
use corediscover_provision::model::draft::Draft;
use corediscover_provision::model::format::{Format, OutputFile};
use corediscover_provision::model::full::FullDraft;
use corediscover_provision::model::ignition::Version;
use corediscover_provision::model::render::RenderError;
use corediscover_provision::model::served::Document;
use corediscover_provision::model::spec_file::SpecFileError;
use corediscover_provision::model::sysext::Host;
use corediscover_provision::model::vagrant::{Machines, OwnBox};
use corediscover_provision::model::{self, Spec};

pub fn butane(spec: &Spec, variant: Variant) -> Result<String, RenderError> {
    model::butane::butane(&spec.clone().into(), variant)
}

pub fn cloud_config(spec: &Spec) -> Result<String, RenderError> {
    model::cloud_config::cloud_config(&spec.clone().into())
}

pub fn cloud_init(spec: &Spec) -> Result<String, RenderError> {
    model::cloud_init::cloud_init(&spec.clone().into())
}

pub fn ignition(spec: &Spec, version: Version) -> Result<String, RenderError> {
    model::ignition::ignition(&spec.clone().into(), version)
}

pub fn sysext(spec: &Spec, host: &Host) -> Result<Vec<OutputFile>, RenderError> {
    model::sysext::sysext(&spec.clone().into(), host)
}

pub fn sysext_for(
    spec: &Spec,
    host: &Host,
    architecture: Option<Architecture>,
) -> Result<Vec<OutputFile>, RenderError> {
    model::sysext::sysext_for(&spec.clone().into(), host, architecture)
}

pub fn vagrant(spec: &Spec, machines: Machines) -> Result<Vec<OutputFile>, RenderError> {
    model::vagrant::vagrant(&spec.clone().into(), machines)
}

pub fn vagrant_with(
    spec: &Spec,
    machines: Machines,
    own_box: Option<&OwnBox>,
) -> Result<Vec<OutputFile>, RenderError> {
    model::vagrant::vagrant_with(&spec.clone().into(), machines, own_box)
}

pub fn documents(draft: &Draft, binary: &Binary, explained: bool) -> Result<Vec<Document>, RenderError> {
    model::served::documents(&draft.clone().into(), binary, explained)
}

pub fn print(spec: &Spec, format: Format) -> Result<String, RenderError> {
    model::spec_file::print(&spec.clone().into(), format)
}

pub fn read(text: &str) -> Result<Draft, SpecFileError> {
    into_base(model::spec_file::read_full(text)?).map_err(|reason| SpecFileError {
        line: 1,
        column: 1,
        reason,
    })
}

pub fn read_one(text: &str) -> Result<Draft, String> {
    into_base(model::spec_file::read_one(text)?)
}

/// Fails if a setting would be lost.
fn into_base(full: FullDraft) -> Result<Draft, String> {
    match full.extra_keys().first() {
        Some(key) => {
            Err(format!("the Rust API does not support `{key}`: remove it, or use the command line"))
        }
        None => Ok(full.base),
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn settings_that_a_draft_cannot_hold_are_refused() {
        assert!(super::read("servers: 3\nnetwork: true").unwrap_err().reason.contains("`network`"));
        assert!(super::read_one("network-mtu=1300").unwrap_err().contains("`network_mtu`"));
    }
}
