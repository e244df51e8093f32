//! An operator with a new workstation: an SSH key, Compose, and no configuration.

use std::os::unix::fs::symlink;
use std::process::Command;

use crate::released::binary;

/// The web servers read the page from `db` by its name, and `db` keeps it on a volume.
const COMPOSE: &str = r#"name: counter
services:
  web:
    build: .
    init: true
    environment: [GREETING]
    command: [sh, -c, 'wget -O /index.html http://db/count && echo $$GREETING >>/index.html && exec httpd -f']
    depends_on: {db: {condition: service_healthy}}
    restart: always
    x-routes: ["counter.example.test:80"]
    deploy: {replicas: 3}
  db:
    build: .
    init: true
    command: [sh, -c, 'touch /data/count && exec httpd -f -h /data']
    healthcheck: {test: [CMD, wget, -qO-, "http://127.0.0.1/count"], interval: 2s}
    volumes: ["data:/data"]
volumes: {data: }
"#;
const DOCKERFILE: &str = r#"FROM scratch
COPY busybox /bin/busybox
RUN ["/bin/busybox", "--install", "-s", "/bin"]
"#;

pub(super) struct Person(tempfile::TempDir);

impl Person {
    pub(super) fn new() -> Self {
        let person = Self(tempfile::tempdir().unwrap());
        symlink(binary(), person.0.path().join("corediscover")).unwrap();
        symlink(crate::compose::program(), person.0.path().join("docker-compose")).unwrap();
        person.run(&format!(
            "mkdir .ssh; ssh-keygen -q -t ed25519 -N '' -f .ssh/id_ed25519; cp /bin/busybox .
            printf '*\\n!busybox\\n' >.dockerignore
            cat >compose.yaml <<'END'\n{COMPOSE}END\ncat >Dockerfile <<'END'\n{DOCKERFILE}END"
        ));
        person
    }

    /// Runs a script, asserts its exit status, and returns everything that it printed.
    #[track_caller]
    pub(super) fn expect(&self, code: i32, script: &str) -> String {
        let home = self.0.path();
        let mut command = Command::new("bash");
        command.env_clear().env("HOME", home).env("DOCKER_BUILDKIT", "0").current_dir(home);
        command.env("PATH", format!("{}:/usr/bin:/bin", home.display())).env("FLEETCTL_SSH_TIMEOUT", "1m");
        let output = command.args(["-ec", &format!("exec 2>&1\n{script}")]).output().unwrap();
        let text = String::from_utf8(output.stdout).unwrap();
        assert_eq!(output.status.code(), Some(code), "{script}\n{text}");
        text
    }

    #[track_caller]
    pub(super) fn run(&self, script: &str) -> String {
        self.expect(0, script)
    }
}

impl Drop for Person {
    fn drop(&mut self) {
        // The images are missing if the test has failed before the build.
        drop(Command::new("docker").args(["image", "rm", "counter-web", "counter-db"]).output());
    }
}
