//! A blog that Compose runs on one machine is adopted by a new cluster, and later returns to Compose.
//!
//! A client publishes posts all the time. Every acknowledged post and every upload must exist after each step.

mod author;
mod site;

use std::sync::Arc;

use self::author::{Author, Availability};
use self::site::{Site, Upload};
use super::{ENTRYPOINT, Image};
use crate::deployments::project::Project;
use crate::deployments::{assert_has, boot};
use crate::host::Host as _;
use crate::machines::{Machine, Network, TIMEOUT};
use crate::wait::until_ok;

const IMAGES: [Image; 3] = [
    Image { name: "mariadb", tag: "10", metadata: &[ENTRYPOINT, "VOLUME /var/lib/mysql", "EXPOSE 3306"] },
    Image {
        name: "wordpress",
        tag: "6-fpm",
        metadata: &[
            ENTRYPOINT,
            r#"CMD ["php-fpm"]"#,
            "WORKDIR /var/www/html",
            "VOLUME /var/www/html",
            "EXPOSE 9000",
            "STOPSIGNAL SIGQUIT",
        ],
    },
    Image {
        name: "nginx",
        tag: "1",
        metadata: &[r#"CMD ["nginx", "-g", "daemon off;"]"#, "EXPOSE 80", "STOPSIGNAL SIGQUIT"],
    },
];

/// The files of both checkouts. The project has no `name:`, so it is named after their directory.
const FILES: [(&str, &str); 4] = [
    ("compose.yaml", include_str!("blog/compose.yaml")),
    ("nginx.conf", include_str!("blog/nginx.conf")),
    (".gitignore", "/.env\n/uploads/\n"),
    (".env", "DB_PASSWORD=tr0ub4dor\n"),
];
const SERVER_CHECKOUT: &str = "/srv/blog";
const COMPOSE_CONTAINERS: [&str; 3] = ["blog-db-1", "blog-web-1", "blog-wordpress-1"];

/// This service fails last, when the others have already run on the data and served port 80.
const BROKEN_SERVICE: &str = "services:
  cron:
    image: localhost/wordpress:6-fpm
    command: [php, misspelled.php]
    depends_on: [web]
    healthcheck: {test: [CMD, test, -e, /tmp/started], interval: 2s}
";

#[test]
fn posts_and_uploads_survive_an_adoption_and_the_return_to_compose() {
    let network = Network::new(142);
    let machines = boot(&network, [1, 2, 3]);
    let mut blog = Blog::start_with_compose(&machines);
    blog.form_the_cluster();
    blog.deploy_without_adopting();
    blog.fail_to_adopt();
    // The failure must not leave an application that a plain deployment would start on the data that Compose uses.
    blog.deploy_without_adopting();
    blog.adopt();
    blog.update();
    blog.reboot();
    blog.return_to_compose();
    blog.deploy_without_adopting();
}

struct Blog<'a> {
    machines: &'a [Machine],
    /// The machine on which Compose runs the blog.
    server: &'a Machine,
    project: Project,
    site: Arc<Site>,
    author: Author,
    uploads: Vec<Upload>,
}

impl<'a> Blog<'a> {
    fn start_with_compose(machines: &'a [Machine]) -> Self {
        let (server, project) = (&machines[0], Project::new(machines));
        for image in &IMAGES {
            image.import(server);
        }
        let compose = std::fs::read(crate::compose::program()).unwrap();
        server.write("/usr/local/lib/docker/cli-plugins/docker-compose", &compose);
        project.run("git init --quiet blog");
        for (name, content) in FILES {
            server.write(&format!("{SERVER_CHECKOUT}/{name}"), content.as_bytes());
            project.workstation.write(&format!("blog/{name}"), content);
        }
        project.run("cd blog; git add .");
        server.shell(&format!("cd {SERVER_CHECKOUT} && docker compose up -d"));

        let site = Arc::new(Site::install(server));
        let author = Author::start(site.clone());
        let mut blog = Self { machines, server, project, site, author, uploads: Vec::new() };
        blog.check_without_outage("the start with Compose");
        blog
    }

    /// Waits until the blog accepts posts, asserts that it has all posts and uploads, and adds an upload.
    #[track_caller]
    #[allow(clippy::print_stderr, reason = "the outage depends on the host's speed, so it is not asserted")]
    fn check(&mut self, event: &str) -> Availability {
        let (acknowledged, availability) = self.author.end_step();
        let Availability { failures, outage } = &availability;
        let (posts, failed) = (acknowledged.len(), failures.len());
        eprintln!("{event}: an outage of {outage:.1?}, {failed} failed requests, {posts} posts so far");

        let stored = self.site.posts().unwrap();
        let lost: Vec<_> = acknowledged.iter().filter(|post| !stored.contains(post)).collect();
        assert!(lost.is_empty(), "these posts are missing after {event}: {lost:?}");
        assert_has(&self.site.get("/").unwrap(), "<title>Blog</title>");

        let name = format!("upload-{}", self.uploads.len());
        self.uploads.push(self.site.upload(&name, &format!("This file was uploaded after {event}.")));
        for upload in &self.uploads {
            assert_eq!(self.site.download(upload).as_ref(), Ok(&upload.content), "an upload after {event}");
        }
        let files = self.server.shell(&format!("find {SERVER_CHECKOUT}/uploads -name 'upload-*'"));
        assert_eq!(files.lines().count(), self.uploads.len(), "the server's uploads after {event}: {files}");
        availability
    }

    #[track_caller]
    fn check_without_outage(&mut self, event: &str) {
        assert_eq!(self.check(event).failures, [""; 0], "requests have failed during {event}");
    }

    /// Returns those of Compose's containers that `docker ps` lists with these options.
    fn compose_containers(&self, options: &str) -> Vec<&'static str> {
        let names = self.server.shell(&format!("docker ps --format '{{{{.Names}}}}' {options}"));
        COMPOSE_CONTAINERS.into_iter().filter(|name| names.lines().any(|line| line == *name)).collect()
    }

    #[track_caller]
    fn assert_compose_serves(&self) {
        assert_eq!(self.compose_containers("--filter status=running"), COMPOSE_CONTAINERS);
        assert_eq!(self.compose_containers("--filter publish=80"), ["blog-web-1"]);
        assert_eq!(self.server.shell("docker ps --format '{{.Names}}' --filter 'name=^app[.]'"), "");
    }

    /// Asserts that Compose's containers are kept but stopped, and that every machine serves this release of `nginx.conf`.
    #[track_caller]
    fn assert_cluster_serves(&self, release: &str) {
        assert_eq!(self.compose_containers("--filter status=exited"), COMPOSE_CONTAINERS);
        for machine in self.machines {
            let url = format!("http://{}/release", machine.address);
            assert_eq!(until_ok(TIMEOUT, || super::curl(&[&url])), release, "{}", machine.name);
        }
    }

    fn form_the_cluster(&mut self) {
        self.project.form_cluster();
        self.check_without_outage("the forming of the cluster");
        self.assert_compose_serves();
    }

    fn deploy_without_adopting(&mut self) {
        for command in ["deploy --dry-run", "deploy"] {
            assert_has(&self.project.refusal(&format!("cd blog; corediscover {command}")), "--adopt");
        }
        self.check_without_outage("the refused deployments");
        self.assert_compose_serves();
    }

    fn fail_to_adopt(&mut self) {
        self.project.workstation.write("blog/compose.override.yaml", BROKEN_SERVICE);
        let errors = self.project.refusal("cd blog; corediscover deploy --adopt");
        assert_has(&errors, "Could not open input file: misspelled.php");
        self.check("a failed adoption");
        self.assert_compose_serves();
        self.project.run("rm blog/compose.override.yaml");

        // The containers have their restart policies again, and the proxy does not take their port at boot.
        self.server.reboot();
        self.check("a reboot after the failed adoption");
        self.assert_compose_serves();
        // Compose may serve before the agent is ready for the next command.
        self.server.shell_until("corediscover network status --wait 4m", &|_| true);
    }

    fn adopt(&mut self) {
        self.project.run("cd blog; corediscover deploy --adopt");
        self.check("the adoption");
        self.assert_cluster_serves("first");
    }

    /// Changes all three services. The deployment needs no flag to find the adopted data.
    fn update(&mut self) {
        self.project.run(
            r"cd blog
            sed -i s/first/second/ nginx.conf
            sed -i 's/^    environment:$/&\n      TZ: UTC/' compose.yaml
            corediscover deploy",
        );
        self.check("an update");
        for service in ["db", "wordpress"] {
            assert_has(&self.project.run(&format!("cd blog; corediscover app exec {service} env")), "TZ=UTC");
        }
        self.assert_cluster_serves("second");
    }

    fn reboot(&mut self) {
        self.server.reboot();
        self.check("a reboot");
        self.assert_cluster_serves("second");
    }

    fn return_to_compose(&mut self) {
        self.project.run("cd blog; corediscover app rm");
        self.server.shell("systemctl disable --now corediscover-proxy");
        self.server.shell(&format!("cd {SERVER_CHECKOUT} && docker compose up -d --force-recreate"));
        self.check("the return to Compose");
        self.assert_compose_serves();
    }
}
