//! Runs the operations against a cluster in memory, which [`simulation`] describes.

mod backups;
mod commands;
mod containers;
mod data;
mod interruptions;
mod lease;
mod placement;
mod schedules;
mod selection;
mod simulation;
mod stopping;

use serde_json::{Value, json};

use self::simulation::{Command, TestCluster};

/// The images of the application `shop`: a database with a volume, a job that needs it, and two web servers.
#[derive(Clone, Copy)]
struct Shop {
    db: &'static str,
    migrate: &'static str,
    web: &'static str,
}

const FIRST: Shop = Shop { db: "db:1", migrate: "migrate:1", web: "web:1" };
const SECOND: Shop = Shop { db: "db:2", migrate: "migrate:2", web: "web:2" };
const BROKEN: Shop = Shop { web: "web:crashes", migrate: "migrate:2", ..FIRST };

impl Shop {
    fn deploy(self) -> Command {
        Command::Deploy(self.services())
    }

    fn deploy_without_backups(self) -> Command {
        let mut services = self.services();
        services["db"]["x-backup"] = false.into();
        Command::Deploy(services)
    }

    fn services(self) -> Value {
        let after = |service: &str, condition: &str| -> Value { json!({service: {"condition": condition}}) };
        json!({
            "db": {
                "image": self.db,
                "networks": {"default": null},
                "volumes": [{"type": "volume", "source": "data", "target": "/data"}],
            },
            "migrate": {
                "image": self.migrate,
                "networks": {"default": null},
                "depends_on": after("db", "service_healthy"),
            },
            "web": {
                "image": self.web,
                "networks": {"default": null},
                "depends_on": after("migrate", "service_completed_successfully"),
                "deploy": {"replicas": 2},
            },
        })
    }

    /// Checks both the machines' containers and the rows of `app ps`.
    #[track_caller]
    fn assert_runs_on(self, cluster: &TestCluster) {
        let images = [self.db, self.web, self.web];
        assert_eq!(cluster.containers(), images);
        assert_eq!(cluster.ps(), images.map(|image| format!("{image} healthy")));
        assert_eq!(cluster.volumes().len(), 1, "the database must have one copy of its data");
    }
}

/// A cluster after these deployments, without their observations.
fn cluster_after(deployments: &[Shop]) -> TestCluster {
    let cluster = TestCluster::new();
    for shop in deployments {
        cluster.run(&shop.deploy()).assert_success();
    }
    cluster.take_observations();
    cluster
}
