//! Shared support for HCL and JSON configuration files: values with line numbers, and the type coercions of
//! Consul and consul-template.

pub mod item;
pub mod json;
pub mod table;
