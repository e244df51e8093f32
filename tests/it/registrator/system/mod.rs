//! The registrator's tests that need a real Docker engine.

mod containers;
mod skydns;
