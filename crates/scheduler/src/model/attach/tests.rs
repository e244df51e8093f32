//! Tests of the declarations, the seal and the warnings.

use corediscover_catalog::schedule::attachments::{AttachedFile, Attachments, Content, DIRECTORY, Login};
use corediscover_catalog::schedule::validation::parse_unit;

use super::declarations::Declarations;
use super::seal::{seal, unseal};
use super::usage::check;

#[test]
fn invalid_declarations_name_their_line_and_the_fix() {
    for (line, expected) in [
        ("AttachFile=", "path is missing"),
        ("AttachFile=a b", "one path on each line"),
        ("AttachFile=\"a b", "unclosed quote"),
        ("AttachFile=..", "add name="),
        ("AttachFile=a name=../b", "cannot be the name"),
        ("AttachFile=a mode=4755", "up to 0777"),
        ("AttachFile=a mode=400 mode=400", "repeats"),
        ("AttachFile=a owner=redis", "owner=999:999"),
        ("AttachLogin=me:hunter2@registry.example.com", "without a user"),
    ] {
        let error = Declarations::parse("a.service", &format!("[X-Fleet]\n{line}")).unwrap_err().to_string();
        assert!(
            error.starts_with("line 2: ") && error.contains(expected) && !error.contains("hunter2"),
            "{error}"
        );
    }
}

#[test]
fn sealing_a_sealed_text_only_replaces_the_digest() {
    for ending in ["\n", "\r\n", "\r"] {
        for tail in ["", "\n", "\n\n", " \\", " \\\n", "\n# note", "\n[X-Fleet]\n"] {
            let text = format!("[Service]\nExecStart=/bin/true{tail}").replace('\n', ending);
            let sealed = seal(&text, "ab");
            assert_eq!(parse_unit("a.service", &sealed).unwrap().rules.attachments.unwrap(), "ab");
            assert_eq!(seal(&sealed, "cd"), seal(&text, "cd"));
            assert_eq!(unseal(&text), text);
        }
    }
}

#[test]
fn a_rule_below_an_earlier_seal_stays_in_its_section() {
    let edited = seal("[Service]\nExecStart=/bin/true", "ab") + "Pinned=true\n";
    assert!(parse_unit("a.service", &seal(&edited, "cd")).unwrap().rules.pinned);
}

/// The findings about a unit with a login and the file `conf/env`. `DIR` stands for the top directory.
fn findings(options: &str, content: &'static str) -> String {
    let file = AttachedFile { content: Content(content.into()), ..AttachedFile::default() };
    let mut attachments = Attachments::default();
    attachments.files.insert("conf/env".to_owned(), file);
    attachments.logins.insert("registry.example.com".to_owned(), Login::default());
    match check("a@1.service", &format!("[Service]\n{}", options.replace("DIR", DIRECTORY)), &attachments) {
        Ok(warnings) => warnings.iter().map(|warning| format!("warning: {warning}\n")).collect(),
        Err(error) => format!("error: {error}"),
    }
}

#[test]
fn correct_units_get_no_warning() {
    for options in [
        "ExecStart=docker run --env-file=DIR/%n/conf/env app",
        "ExecStart=docker run -v DIR/%n:/a:ro -v DIR/%p@%i.service/conf/:/b app",
        "ExecStart=docker run -v DIR/%n/${FILE}:/a app",
        "ExecStart=sh -c 'cat DIR/%n/conf/env; true'",
        "EnvironmentFile=DIR/%n/conf/env\nExecStart=sh -c 'test $${A} = ${B}'",
        "LoadCredential=env:%t/corediscover-files/%n/conf/env\nUser=root",
    ] {
        assert_eq!(findings(options, "# a note\r\n\r\n A=b c\r\n"), "", "{options}");
    }
}

#[test]
fn a_missing_file_is_an_error_only_if_the_unit_certainly_needs_it() {
    for (options, level) in [
        ("ExecStart=docker run -v DIR/%n/conf/en:/a app", "error"),
        ("ExecStart=docker run --mount type=bind,src=DIR/%N/conf,dst=/a app", "error"),
        ("EnvironmentFile=DIR/%n/conf/env2", "error"),
        ("EnvironmentFile=-DIR/%n/optional", "warning"),
        ("EnvironmentFile=DIR/b.service/env", "warning"),
        ("ExecStart=test -f DIR/%n/optional", "warning"),
    ] {
        assert!(findings(options, "").starts_with(&format!("{level}: line 2: {DIRECTORY}")), "{options}");
    }
}

#[test]
fn mistakes_are_reported_without_the_files_content() {
    let docker = "ExecStart=docker run --env-file DIR/%n/conf/env app";
    let systemd = "EnvironmentFile=DIR/%n/conf/env\nExecStart=app --password=${A}";
    for (options, content, expected) in [
        (docker, "\nexport A=hunter2", "line 2 of \"conf/env\" makes"),
        (docker, "A: hunter2", "into the log"),
        (docker, "A='hunter2'", "has quotes"),
        (docker, "A\0=\0", "UTF-16"),
        (docker, "SERVICE_KEY=hunter2", "publishes"),
        (systemd, "export A=hunter2", "systemd ignores"),
        (systemd, "\u{feff}B=hunter2", "byte order mark"),
        (systemd, "A=hunter2", "line 3: every user"),
        ("User=app", "", "remove User="),
        ("", "", "never mentions"),
    ] {
        let found = findings(options, content);
        assert!(found.contains(expected) && !found.contains("hunter2"), "{found}");
    }
}

#[test]
fn script_that_cannot_start_gets_a_warning() {
    for (command, script, mode, expected) in [
        ("-", "#!/bin/sh\n", 0o444, Some("is not executable")),
        ("", "#!/bin/sh\r\n", 0o555, Some("Windows line endings")),
        ("", "#!/bin/sh\n", 0o555, None),
        ("/bin/sh ", "#!/bin/sh\n", 0o444, None),
    ] {
        let file = AttachedFile { content: Content(script.into()), mode, ..AttachedFile::default() };
        let attachments = Attachments { files: [("run".into(), file)].into(), ..Attachments::default() };
        let text = format!("[Service]\nExecStart={command}/run/corediscover-files/%n/run");
        let warnings = check("a.service", &text, &attachments).unwrap();
        assert_eq!(warnings.len(), usize::from(expected.is_some()), "{text}");
        assert!(
            warnings.iter().zip(expected).all(|(warning, part)| warning.reason.contains(part)),
            "{warnings:?}"
        );
    }
}
