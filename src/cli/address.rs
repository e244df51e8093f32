//! `corediscover address`: prints the address that this machine would advertise, and why.

use corediscover_base::address::{AddressSource, CandidateAddress, Verdict, choose, interface_name};
use corediscover_fleet::address_test;
use corediscover_host::address;
use corediscover_host::hint::{self, fault};
use serde_json::json;

use super::{EXIT_FAILED, EXIT_SUCCESS, Output, Usage};

/// Arguments of `address`.
#[derive(clap::Args)]
pub(crate) struct Args {
    /// Address source, as for `--advertise`: `auto`, `private`, `public`, `interface:NAME` or a template such
    /// as `{{ GetPrivateIP }}`.
    #[arg(value_name = "SOURCE", default_value = "auto", conflicts_with = "interface")]
    source: String,
    /// Use the first usable address of this interface; same as `interface:NAME`.
    #[arg(long, value_name = "NAME")]
    interface: Option<String>,
    /// Print the result and all candidates as JSON.
    #[arg(long)]
    json: bool,
    /// Execute the step of `fleet up`'s address test that standard input requests.
    #[arg(long, hide = true)]
    test: bool,
}

/// Prints only the address to stdout, for scripts. The reason and the other candidates go to stderr.
pub(crate) fn run(args: Args, output: &mut Output) -> anyhow::Result<u8> {
    if args.test {
        let request = super::source::read("-").map_err(anyhow::Error::msg)?;
        return address_test::respond(str::from_utf8(&request)?, output).map(|()| EXIT_SUCCESS);
    }
    let source = match &args.interface {
        Some(name) => interface_name(name).map(AddressSource::Interface),
        None => args.source.parse(),
    };
    let source = source.map_err(|error| {
        fault(error, "see `corediscover address --help`").context(Usage("invalid address source"))
    })?;
    let chosen = choose(&source, &address::facts()?);
    if args.json {
        let (address, reason, warning, advice, considered) = match &chosen {
            Ok(choice) => {
                (Some(choice.address), &choice.reason, choice.warning.as_ref(), None, &choice.considered)
            }
            Err(refusal) => (None, &refusal.reason, None, Some(&refusal.advice), &refusal.considered),
        };
        let document = json!({
            "source": source.to_string(),
            "address": address,
            "reason": reason,
            "warning": warning,
            "advice": advice,
            "candidates": considered.iter().map(candidate).collect::<Vec<_>>(),
        });
        output.data(&format!("{document:#}\n"))?;
        return Ok(if chosen.is_ok() { EXIT_SUCCESS } else { EXIT_FAILED });
    }
    match chosen {
        Ok(choice) => {
            output.data(&format!("{}\n", choice.address))?;
            output.note(&format!("chosen: {}", choice.reason));
            choice.warning.iter().for_each(|warning| output.note(&format!("warning: {warning}")));
            for other in choice.considered.iter().filter(|candidate| candidate.verdict != Verdict::Chosen) {
                output.note(&format!("not chosen: {other}"));
            }
            Ok(EXIT_SUCCESS)
        }
        Err(refusal) => {
            output.note(&hint::report(&address::refused(refusal)));
            Ok(EXIT_FAILED)
        }
    }
}

fn candidate(considered: &CandidateAddress) -> serde_json::Value {
    let (verdict, objection) = match &considered.verdict {
        Verdict::Chosen => ("chosen", None),
        Verdict::PassedOver => ("usable", None),
        Verdict::Refused(objection) => ("refused", Some(objection.to_string())),
    };
    json!({
        "address": considered.address,
        "origin": considered.origin,
        "verdict": verdict,
        "objection": objection,
    })
}
