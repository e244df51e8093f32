//! Interprets a command's unit arguments, and reads the local files that they name.

use std::collections::BTreeMap;
use std::path::Path;

use anyhow::Context as _;
use corediscover_base::unit_file::template_of;
use corediscover_base::unit_name;
use corediscover_base::unit_name::is_template;
use corediscover_catalog::schedule::rows::Phase;
use corediscover_host::console::{Console, Usage};
use corediscover_host::files;
use corediscover_host::hint::{WithHint as _, fault};
use corediscover_scheduler::model::warnings::warnings;
use corediscover_scheduler::operations::deploy::RequestedUnit;

use crate::model::schedule::whole_name;

/// Maximum size of a unit file in bytes; anything larger is assumed not to be a unit.
const UNIT_BYTES_MAX: u64 = 1 << 20;

/// Interprets an argument as a unit file or a unit name, and reads the file if there is one. A missing suffix
/// such as `.service` is added, unless the path exists without it.
pub(crate) fn read_unit(unit: &str, must_be_file: bool) -> anyhow::Result<RequestedUnit> {
    let mut path = Path::new(unit).to_owned();
    if !path.exists()
        && let Some(name) = path.file_name().and_then(|name| name.to_str()).map(whole_name)
    {
        path.set_file_name(name);
    }
    if path.is_dir() {
        let error = fault(
            format!("{unit} is a directory"),
            format!("name the unit files in it: {}/*.service", unit.trim_end_matches('/')),
        );
        return Err(error.context(Usage("a unit file is needed")));
    }
    let name = path.file_name().map_or_default(|name| name.to_string_lossy().into_owned());
    if let Some(why) = unit_name::fault(&name) {
        let error = fault(
            format!("`{name}` is not a valid unit name: {why}"),
            "use a name such as `web.service` or `web@1.service`",
        );
        return Err(error.context(Usage("a unit name is needed")));
    }
    // For an instance, the template file may be in the same directory.
    let beside = template_of(&name).map(|template| path.with_file_name(template));
    let file = [Some(path.clone()), beside].into_iter().flatten().find(|path| path.is_file());
    let Some(file) = file else {
        if must_be_file || unit.contains('/') {
            return Err(fault(format!("there is no file {unit}"), "give the path of a unit file"));
        }
        return Ok(RequestedUnit { name, ..RequestedUnit::default() });
    };
    let read = || -> anyhow::Result<String> {
        if std::fs::metadata(&file)?.len() > UNIT_BYTES_MAX {
            return Err(fault(
                format!("the file is larger than {UNIT_BYTES_MAX} bytes"),
                "give the path of a unit file",
            ));
        }
        files::read_text(&file)
    };
    let text = read()
        .with_context(|| format!("cannot read {}", file.display()))
        .hint("a unit file must be a text file")?;
    Ok(RequestedUnit {
        name,
        file: Some(text),
        is_from_template: file != path,
        path: Some(file),
        attachments: None,
    })
}

/// Reads the units of `load` and `start`, which cannot be templates.
pub fn read_startable(units: &[String], desired: Phase) -> anyhow::Result<Vec<RequestedUnit>> {
    let requested = units.iter().map(|unit| read_unit(unit, false)).collect::<anyhow::Result<Vec<_>>>()?;
    // A socket with `Accept=yes` needs its template on the machine.
    let serves_socket = |template: &str| {
        let sockets = [".socket", "@.socket"].map(|suffix| template.replace("@.service", suffix));
        let mut others = requested.iter().filter(|other| !is_template(&other.name));
        desired == Phase::Loaded
            && others.any(|other| {
                sockets.contains(&template_of(&other.name).unwrap_or_else(|| other.name.clone()))
            })
    };
    if let Some(template) =
        requested.iter().find(|unit| is_template(&unit.name) && !serves_socket(&unit.name))
    {
        let (name, instance) = (&template.name, template.name.replace("@.", "@1."));
        let error = fault(
            format!("{name} is a template"),
            format!(
                "submit it, then start an instance: {instance}. For a socket with Accept=yes, `load` the socket \
                 and its template in one command, and start the socket"
            ),
        );
        return Err(error.context(Usage("a template cannot be started")));
    }
    Ok(requested)
}

/// Prints the warnings about each local file once, even if several instances share the file.
pub(super) fn note_warnings(units: &[RequestedUnit], output: &mut dyn Console) {
    let mut files = BTreeMap::new();
    for unit in units {
        files.insert(unit.file_name(), unit.file.as_deref().unwrap_or_default());
    }
    for (name, text) in files {
        for warning in warnings(text) {
            output.note(&format!("warning: {name}: {warning}"));
        }
    }
}

/// Converts unit arguments to full unit names.
pub(crate) fn whole_names(units: &[String]) -> Vec<String> {
    units.iter().map(|unit| whole_name(unit)).collect()
}
