//! Calls functions as templates do.

use super::super::print;
use super::super::run::Session;
use super::super::tests::World;
use super::super::{Options, value::Value};
use super::{Run, find};

/// What a function gives, as text; an error begins with `error: `.
pub(super) fn call(name: &str, values: &[Value]) -> String {
    let (world, options) = (World::new(), Options::default());
    let mut session = Session::new(None, &options, &world);
    let Run::Call(run) = find(name).unwrap().run else { panic!("{name} is special") };
    match run(&mut session, values) {
        Ok(value) => print::text(&value),
        Err(reason) => format!("error: {reason}"),
    }
}
