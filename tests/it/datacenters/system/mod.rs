//! The datacenters' tests that need network namespaces.

mod partitions;
