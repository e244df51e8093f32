//! The tests that need Compose 2.

mod containers;
mod dry_run;

use super::Workstation;
use crate::support::{assert_system_test, compose};

impl Workstation {
    fn with_compose(compose_file: &str) -> Self {
        assert_system_test("Compose 2");
        let workstation = Self::new(compose_file);
        std::os::unix::fs::symlink(compose::program(), workstation.programs().join("docker-compose"))
            .unwrap();
        workstation
    }
}
