//! Configuration files in HCL and JSON, as Consul and consul-template read them: values with their lines, converted as
//! those programs do.

pub mod item;
pub mod json;
pub mod table;
