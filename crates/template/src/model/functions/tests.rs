//! Test helper for calling template functions directly.

use super::super::print;
use super::super::run::Session;
use super::super::tests::World;
use super::super::{Options, value::Value};
use super::{Run, find};

/// Calls a function and formats its result. An error is prefixed with `error: `.
pub(super) fn call(name: &str, values: &[Value]) -> String {
    let (world, options) = (World::new(), Options::default());
    let mut session = Session::new(None, &options, &world);
    let Run::Call(run) = find(name).unwrap().run else { panic!("{name} cannot be called directly") };
    match run(&mut session, values) {
        Ok(value) => print::text(&value),
        Err(reason) => format!("error: {reason}"),
    }
}
