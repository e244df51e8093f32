//! The templates' tests that need root.

mod links;
