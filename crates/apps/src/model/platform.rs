//! Chooses the platform for which Compose builds, so that the machines can run the result.

use std::collections::BTreeMap;

use super::{Problem, enumerate};

/// The architectures as Docker names them, such as `amd64`.
#[derive(Debug, Clone, Default)]
pub struct Architectures {
    /// That of the workstation's Docker.
    pub local: String,
    /// By node name.
    pub machines: BTreeMap<String, String>,
}

/// The settings of a build.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct BuildPlan {
    /// The value for `DOCKER_DEFAULT_PLATFORM`, if Compose's own default would not suit the machines.
    pub default_platform: Option<String>,
    pub notes: Vec<String>,
}

/// The architecture in a platform such as `linux/arm64/v8` or `aarch64`.
pub fn architecture_of(platform: &str) -> &str {
    match platform.split('/').find(|part| *part != "linux").unwrap_or_default() {
        "x86_64" | "x86-64" => "amd64",
        "aarch64" => "arm64",
        "armhf" | "armel" => "arm",
        "i386" => "386",
        other => other,
    }
}

fn runs_on(image: &str, machine: &str) -> bool {
    image == machine || (image == "386" && machine == "amd64")
}

impl Architectures {
    fn fitting(&self, image: &str) -> usize {
        self.machines.values().filter(|machine| runs_on(image, machine)).count()
    }

    /// `services` has the `platform` of each service to build, and `variable` is the user's `DOCKER_DEFAULT_PLATFORM`.
    pub fn plan(
        &self,
        services: &BTreeMap<&str, Option<&str>>,
        variable: Option<&str>,
    ) -> Result<BuildPlan, Problem> {
        let mut plan = BuildPlan::default();
        let Some(commonest) = self.machines.values().max_by_key(|machine| self.fitting(machine)) else {
            return Ok(plan);
        };
        let default = if self.fitting(&self.local) > 0 { &self.local } else { commonest };
        for (service, own) in services {
            let chosen = own.or(variable);
            let architecture = chosen.map_or(default.as_str(), architecture_of);
            if self.fitting(architecture) == 0 {
                let fix = match own {
                    Some(_) => format!("remove `platform`, or set it to linux/{commonest}"),
                    None => "unset DOCKER_DEFAULT_PLATFORM".to_owned(),
                };
                let reason =
                    format!("it would be built for {architecture}, but the machines are {commonest}");
                return Err(Problem::in_service(service, "platform", reason, fix));
            }
            if chosen.is_none() && *default != self.local {
                plan.default_platform = Some(format!("linux/{default}"));
            }
            let others: Vec<&String> = self
                .machines
                .iter()
                .filter(|(_, machine)| !runs_on(architecture, machine))
                .map(|(node, _)| node)
                .collect();
            if !others.is_empty() {
                let others = enumerate(others.into_iter());
                plan.notes
                    .push(format!("{service} is built for {architecture}, so it cannot run on {others}"));
            }
        }
        plan.notes.extend(plan.default_platform.iter().map(|platform| {
            format!(
                "this computer is {}, so the images are built for the machines' platform, {platform}",
                self.local
            )
        }));
        Ok(plan)
    }

    /// Whether any machine can run an image of this architecture. Without machines, nothing is known.
    pub fn suits(&self, image: &str) -> bool {
        self.machines.is_empty() || self.fitting(image) > 0
    }
}

#[cfg(test)]
mod tests {
    use super::{Architectures, BuildPlan, Problem};

    fn plan(machines: &[&str], platform: Option<&str>, variable: Option<&str>) -> Result<BuildPlan, Problem> {
        let machines = (1..).zip(machines).map(|(number, one)| (format!("host-{number}"), (*one).to_owned()));
        Architectures { local: "arm64".to_owned(), machines: machines.collect() }
            .plan(&[("web", platform)].into(), variable)
    }

    #[test]
    fn build_is_for_the_machines_unless_the_workstation_suits_one() {
        assert_eq!(plan(&["arm64"], None, None).unwrap(), BuildPlan::default());
        assert_eq!(plan(&["amd64"], None, None).unwrap().default_platform.as_deref(), Some("linux/amd64"));
        let mixed = plan(&["amd64", "arm64"], None, None).unwrap();
        assert_eq!(mixed.default_platform, None);
        assert_eq!(mixed.notes, ["web is built for arm64, so it cannot run on host-1"]);
    }

    #[test]
    fn chosen_platform_is_kept_if_a_machine_can_run_it() {
        for platform in ["linux/amd64", "linux/x86_64", "amd64", "linux/amd64/v2", "linux/386"] {
            assert_eq!(plan(&["amd64"], Some(platform), Some("linux/arm64")).unwrap(), BuildPlan::default());
        }
        assert!(
            plan(&["amd64"], Some("linux/arm64/v8"), None).unwrap_err().fix.contains("set it to linux/amd64")
        );
        assert_eq!(
            plan(&["amd64"], None, Some("linux/arm64")).unwrap_err().fix,
            "unset DOCKER_DEFAULT_PLATFORM"
        );
    }
}
