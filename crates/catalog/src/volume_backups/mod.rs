//! The backups of applications' volumes.

mod policy;

pub use self::policy::{DeclaredSet, Policy, RECIPE_FILE, Recipe, RecipeMount, SetName, part_name};
