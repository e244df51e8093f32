//! Tests for writing destination files, and for previewing them with `-dry` and `-diff`.

use std::os::unix::fs::PermissionsExt as _;

use super::Fixture;

fn mode(fixture: &Fixture, name: &str) -> u32 {
    std::fs::metadata(fixture.path(name)).unwrap().permissions().mode() & 0o7777
}

#[test]
fn writes_files_as_configured_and_only_on_change() {
    let fixture = Fixture::new();
    fixture.put("limit", "10");
    fixture.write(
        "config.hcl",
        r#"
        default_delimiters { left = "<<" right = ">>" }
        template {
          contents = "max << key \"limit\" >>\n"
          destination = "new/directory/a.conf"
          perms = 0600
          backup = true
          command = "echo one >> commands"
        }
        template {
          contents = "[[ key \"limit\" ]]"
          destination = "b.conf"
          left_delimiter = "[["
          right_delimiter = "]]"
          command = ["sh", "-c", "echo \"$0 $CONSUL_HTTP_SSL\" >> commands", "$HOME"]
        }
        template {
          contents = "same command, << key \"limit\" >>"
          destination = "c.conf"
          command = "echo one >> commands"
        }"#,
    );
    let run = || {
        let (code, _, errors) = fixture.run(&["-once", "-config", "config.hcl"]);
        assert_eq!(code, 0, "{errors}");
    };
    run();
    assert_eq!(fixture.read("new/directory/a.conf").as_deref(), Some("max 10\n"));
    assert_eq!((mode(&fixture, "new/directory/a.conf"), mode(&fixture, "b.conf")), (0o600, 0o644));
    assert_eq!(fixture.read("b.conf").as_deref(), Some("10"));
    let mut commands: Vec<String> = fixture.read("commands").unwrap().lines().map(str::to_owned).collect();
    commands.sort();
    assert_eq!(commands, ["$HOME false", "one"], "the same command runs once for two files");
    run();
    assert_eq!(fixture.read("commands").unwrap().lines().count(), 2, "nothing has changed");
    fixture.put("limit", "20");
    run();
    assert_eq!(fixture.read("new/directory/a.conf.bak").as_deref(), Some("max 10\n"));
    assert_eq!(fixture.read("commands").unwrap().lines().count(), 4);

    // Permissions are updated even if the content is unchanged.
    let config = fixture.read("config.hcl").unwrap().replace("perms = 0600", "perms = 0640");
    fixture.write("config.hcl", &config);
    run();
    assert_eq!(mode(&fixture, "new/directory/a.conf"), 0o640);
    assert_eq!(
        fixture.read("commands").unwrap().lines().count(),
        4,
        "no command runs if the content is unchanged"
    );
}

#[test]
fn dry_and_diff_print_a_preview_and_write_nothing() {
    let fixture = Fixture::new();
    fixture.put("limit", "20");
    fixture.write("in.ctmpl", "one\nmax {{ key \"limit\" }}\n");
    let template = "in.ctmpl:out:touch ran";
    let (code, text, _) = fixture.run(&["-once", "-dry", "-template", template]);
    assert_eq!((code, text.as_str(), fixture.read("out")), (0, "> out\none\nmax 20\n", None));
    fixture.write("out", "one\nmax 10\n");
    let (code, text, _) = fixture.run(&["-once", "-diff", "-template", template]);
    assert_eq!(
        (code, text.as_str()),
        (0, "--- out\n+++ out (new)\n@@ -1,2 +1,2 @@\n one\n-max 10\n+max 20\n")
    );
    fixture.write("out", "one\nmax 20\n");
    for flag in ["-dry", "-diff"] {
        assert_eq!(fixture.run(&["-once", flag, "-template", template]).1, "", "{flag}: there is no change");
    }
    assert_eq!(fixture.read("ran"), None);
}

#[test]
fn failed_check_does_not_block_other_files_and_commands() {
    let fixture = Fixture::new();
    let checked = |value: &str| {
        fixture.put("value", value);
        let block = "template {\n contents = \"{{ key \\\"value\\\" }}\"\n destination = \"checked\"\n check_command = \"grep -q good %s\"\n command = \"echo checked >> commands\"\n}\n";
        let other = "template {\n contents = \"{{ key \\\"value\\\" }}\"\n destination = \"other\"\n command = \"echo other >> commands\"\n}\n";
        fixture.write("config.hcl", &format!("{block}{other}"));
        fixture.run(&["-once", "-config", "config.hcl"])
    };
    assert_eq!(checked("good 1").0, 0);
    let (code, _, errors) = checked("bad");
    assert_eq!(code, 14);
    assert!(errors.contains("the check `grep -q good %s` rejected the new version"), "{errors}");
    assert_eq!(fixture.read("checked").as_deref(), Some("good 1"), "the last valid file is kept");
    assert_eq!(fixture.read("other").as_deref(), Some("bad"));
    assert_eq!(fixture.read("commands").as_deref(), Some("checked\nother\nother\n"));
    let left: Vec<_> =
        std::fs::read_dir(fixture.path("")).unwrap().map(|entry| entry.unwrap().file_name()).collect();
    assert!(left.iter().all(|name| !name.to_string_lossy().starts_with('.')), "{left:?}");
}

#[test]
fn diff_shows_line_endings_and_bytes_that_are_not_utf8() {
    let fixture = Fixture::without_agent();
    for (old, new, lines) in [
        (&b"a\r\n"[..], "a\n", &b"-a\r\n+a\n"[..]),
        (b"a\n", "a", b"-a\n+a\n\\ No newline at end of file\n"),
        (b"\xe4\n", "{{ \"\\xf6\" }}\n", b"-\xe4\n+\xf6\n"),
    ] {
        corediscover_host::files::write_atomic(&fixture.path("out"), old, 0o644).unwrap();
        fixture.write("in.ctmpl", new);
        let output = fixture.command(&["-once", "-diff", "-template", "in.ctmpl:out"]).output().unwrap();
        assert_eq!(output.stdout, [b"--- out\n+++ out (new)\n@@ -1,1 +1,1 @@\n", lines].concat(), "{new:?}");
    }
}

#[test]
fn permissions_without_a_leading_zero_are_refused() {
    let fixture = Fixture::without_agent();
    let hcl = r#"template { contents = "x" destination = "out" perms = MODE }"#;
    let json = r#"{"template": {"contents": "x", "destination": "out", "perms": MODE}}"#;
    let run = |config: &str, perms: &str| {
        fixture.write("config", &config.replace("MODE", perms));
        fixture.run(&["-once", "-config", "config"])
    };
    for perms in ["644", "600", "711", "400", "440", "500", "2755", "4755"] {
        for (code, _, errors) in [run(hcl, perms), run(json, perms)] {
            assert!(code == 15 && errors.contains(&format!("write 0{perms},")), "{perms}: {errors}");
        }
    }
    for (config, perms, want) in [
        (hcl, "0764", 0o764),
        (hcl, "02640", 0o2640),
        (hcl, "\"600\"", 0o600),
        (&*format!("\r\n\r{hcl}"), "0764", 0o764),
        (json, "420", 0o644),
        (json, "504", 0o770),
    ] {
        assert_eq!((run(config, perms).0, mode(&fixture, "out")), (0, want), "{perms}");
    }
}
