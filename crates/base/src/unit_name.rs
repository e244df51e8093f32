//! Validates unit names by the rules of fleet and systemd, using fleet's error messages.

/// Maximum length of a unit name in bytes.
const BYTES_MAX: usize = 256;
const TYPES: [&str; 12] = [
    "automount",
    "busname",
    "device",
    "mount",
    "path",
    "scope",
    "service",
    "slice",
    "snapshot",
    "socket",
    "swap",
    "target",
];
/// Separate from the other types, because fleet lists it last.
const TIMER: &str = "timer";
/// Types that can have templates.
const TEMPLATE_TYPES: [&str; 5] = ["path", "service", "socket", "target", TIMER];

/// Returns fleet's error message if `name` is not a valid unit name.
pub fn fault(name: &str) -> Option<String> {
    if name.is_empty() {
        return Some("unit name cannot be empty".to_owned());
    }
    if name.len() > BYTES_MAX {
        return Some(format!("unit name exceeds maximum length ({BYTES_MAX})"));
    }
    let Some((_, kind)) = name.rsplit_once('.') else {
        return Some("unit name must contain \".\"".to_owned());
    };
    if kind.is_empty() {
        return Some("unit name cannot end in \".\"".to_owned());
    }
    if !TYPES.contains(&kind) && kind != TIMER {
        return Some(format!("invalid unit type: \"{kind}\""));
    }
    if name.contains('@') && !TEMPLATE_TYPES.contains(&kind) {
        return Some(format!("invalid unit type for template: \"{kind}\""));
    }
    let is_allowed = |character: char| character.is_ascii_alphanumeric() || ":_.@\\-".contains(character);
    if let Some(character) = name.chars().find(|character| !is_allowed(*character)) {
        return Some(format!("invalid character '{character}' in unit name"));
    }
    name.starts_with('@').then(|| "unit name cannot start in \"@\"".to_owned())
}

/// Whether the unit is a template, which cannot run itself.
pub fn is_template(name: &str) -> bool {
    name.contains("@.")
}
