//! The workstation's side of `app cp`: packs a local path, and unpacks the archive of a container.

mod download;
#[cfg(test)]
mod tests;
mod upload;

pub use self::download::{Download, Owners};
pub use self::upload::Upload;

/// Whether a path stands for the content of a directory instead of the directory itself, as `data/.` does.
fn names_content(path: &str) -> bool {
    [".", "..", ""].contains(&path.trim_end_matches('/').rsplit('/').next().unwrap_or_default())
}
