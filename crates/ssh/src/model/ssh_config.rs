//! Parses OpenSSH's client configuration (`ssh_config(5)`) and selects the lines that apply to a host.

use super::patterns::is_listed;

/// A configuration directive.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Line {
    /// The keyword, as written.
    pub keyword: String,
    /// Its arguments, without their quotes.
    pub words: Vec<String>,
    /// Everything after the keyword, for settings whose value is a command line.
    pub rest: String,
    /// The file name and line number, for messages.
    pub place: String,
    /// For `Include`: the lines of each included file. Filled in by the caller that reads the files.
    pub included: Vec<Vec<Line>>,
}

impl Line {
    /// Whether the line sets `keyword`. Keywords ignore case.
    pub fn sets(&self, keyword: &str) -> bool {
        self.keyword.eq_ignore_ascii_case(keyword)
    }
}

/// The inputs that select which lines apply.
#[derive(Debug, Clone, Copy)]
pub struct MatchContext<'a> {
    /// The host as the user wrote it.
    pub host: &'a str,
    /// The remote user, if specified.
    pub user: Option<&'a str>,
    /// The local user.
    pub local_user: &'a str,
}

/// A condition of `Match` that depends on the local machine.
#[derive(Debug, Clone, Copy)]
pub(super) enum LocalCondition<'a> {
    /// This command succeeds. Its tokens are not expanded yet.
    Exec(&'a str),
    /// A local interface has an address in one of these networks, which are separated by commas.
    Network(&'a str),
}

/// Evaluates a condition in a line, given the options before that line. `None` means that it cannot.
pub(super) type Evaluator<'a> = dyn FnMut(LocalCondition<'_>, &Line, &Options<'_>) -> Option<bool> + 'a;

/// The lines that apply to a host. If several set the same option, the first takes precedence.
#[derive(Debug, Default)]
pub struct Options<'a> {
    lines: Vec<&'a Line>,
    /// `Match` lines with unsupported conditions. Their blocks do not apply.
    pub unread: Vec<&'a Line>,
}

impl<'a> Options<'a> {
    /// The first line that sets `keyword` to a value.
    pub fn get(&self, keyword: &str) -> Option<&'a Line> {
        self.all(keyword).next()
    }

    /// All lines of a setting that may be repeated.
    pub fn all<'b>(&'b self, keyword: &'b str) -> impl Iterator<Item = &'a Line> + 'b {
        self.lines().filter(move |line| line.sets(keyword))
    }

    /// All lines that apply and have a value.
    pub fn lines(&self) -> impl Iterator<Item = &'a Line> {
        self.lines.iter().copied().filter(|line| !line.words.is_empty())
    }

    /// The first argument of the line that [`Self::get`] returns.
    pub(super) fn word(&self, keyword: &str) -> Option<&'a str> {
        self.get(keyword).map(|line| line.words[0].as_str())
    }

    /// The host name after `HostName`, in which `%h` stands for `named`.
    pub(super) fn host_name(&self, named: &str) -> String {
        let parts = self.word("HostName").unwrap_or("%h").split("%%");
        parts.map(|part| part.replace("%h", named)).collect::<Vec<_>>().join("%")
    }
}

/// Splits a file into its lines. `file` is its name in messages.
pub fn parse(file: &str, text: &str) -> Vec<Line> {
    let line = |(number, text): (usize, &str)| {
        let text = text.trim();
        if text.is_empty() || text.starts_with('#') {
            return None;
        }
        let is_end = |letter: char| letter.is_whitespace() || letter == '=';
        let (keyword, rest) = text.split_at(text.find(is_end).unwrap_or(text.len()));
        let rest = rest.trim_start();
        let rest = rest.strip_prefix('=').unwrap_or(rest).trim();
        Some(Line {
            keyword: keyword.trim_matches('"').to_owned(),
            words: words(rest),
            rest: rest.to_owned(),
            place: format!("{file} line {number}"),
            included: Vec::new(),
        })
    };
    (1..).zip(text.lines()).filter_map(line).collect()
}

/// Splits arguments at whitespace. Quotes group words, a backslash escapes a quote, backslash or space, and
/// `#` at the start of a word begins a comment.
fn words(text: &str) -> Vec<String> {
    let mut words = Vec::new();
    let mut word: Option<String> = None;
    let mut quote = None;
    let mut letters = text.chars().peekable();
    while let Some(letter) = letters.next() {
        let escapes = |next: &char| matches!(next, '"' | '\'' | '\\') || (quote.is_none() && *next == ' ');
        match letter {
            '\\' if letters.peek().is_some_and(escapes) => {
                word.get_or_insert_default().extend(letters.next());
            }
            _ if quote == Some(letter) => quote = None,
            '"' | '\'' if quote.is_none() => {
                quote = Some(letter);
                word.get_or_insert_default();
            }
            '#' if quote.is_none() && word.is_none() => break,
            _ if quote.is_none() && letter.is_whitespace() => words.extend(word.take()),
            _ => word.get_or_insert_default().push(letter),
        }
    }
    words.extend(word);
    words
}

/// The lines that apply to a host, from the user's file and then the system's. `Match exec` and `Match localnetwork`
/// count as unsupported.
pub fn options<'a>(files: &'a [Vec<Line>], context: &MatchContext) -> Options<'a> {
    options_with(files, context, &mut |_, _, _| None)
}

/// Like [`options`], but `evaluate` decides the conditions that depend on the local machine.
pub(super) fn options_with<'a>(
    files: &'a [Vec<Line>],
    context: &MatchContext,
    evaluate: &mut Evaluator<'_>,
) -> Options<'a> {
    let mut pass = Pass { context, evaluate, is_last: false, wants_last: false, options: Options::default() };
    for lines in files {
        pass.read(lines);
    }
    if pass.wants_last {
        // `Match final` applies in a second pass.
        pass.is_last = true;
        for lines in files {
            pass.read(lines);
        }
    }
    pass.options
}

struct Pass<'a, 'b> {
    context: &'b MatchContext<'b>,
    evaluate: &'b mut Evaluator<'b>,
    is_last: bool,
    wants_last: bool,
    options: Options<'a>,
}

impl<'a> Pass<'a, '_> {
    fn read(&mut self, lines: &'a [Line]) {
        let named = self.context.host;
        // The second pass is for the host name that the first one has found, and cannot change it.
        let host = if self.is_last { self.options.host_name(named) } else { named.to_owned() };
        let mut applies = true;
        for line in lines {
            if line.sets("Host") {
                applies = is_listed(line.words.iter().map(String::as_str), &host);
            } else if line.sets("Match") {
                applies = self.matches(line);
            } else if applies && line.sets("Include") {
                line.included.iter().for_each(|lines| self.read(lines));
            } else if applies && !(self.is_last && line.sets("HostName")) {
                self.options.lines.push(line);
            }
        }
    }

    /// Whether all conditions of a `Match` line hold.
    fn matches(&mut self, line: &'a Line) -> bool {
        let mut words = line.words.iter();
        let mut holds = true;
        while let Some(word) = words.next() {
            let (is_negated, word) =
                word.strip_prefix('!').map_or((false, word.as_str()), |word| (true, word));
            let (condition, value) =
                word.split_once('=').map_or((word, None), |(word, value)| (word, Some(value)));
            let found = match condition.to_ascii_lowercase().as_str() {
                "all" => Some(true),
                "final" => {
                    self.wants_last = true;
                    Some(self.is_last)
                }
                "canonical" => Some(self.is_last),
                condition => {
                    let value = value.or_else(|| words.next().map(String::as_str)).unwrap_or_default();
                    // `ssh` does not run a command after a condition that has failed.
                    if !holds {
                        continue;
                    }
                    self.test(condition, value, line)
                }
            };
            if found.is_none() && !self.options.unread.contains(&line) {
                self.options.unread.push(line);
            }
            holds &= found == Some(!is_negated);
        }
        holds
    }

    /// Evaluates a condition that has a value; `None` if the condition is unsupported.
    fn test(&mut self, condition: &str, value: &str, line: &Line) -> Option<bool> {
        let MatchContext { host, user, local_user } = *self.context;
        let matches = |actual: &str| Some(is_listed(value.split(','), actual));
        match condition {
            "originalhost" => matches(host),
            "host" => matches(&self.options.host_name(host)),
            "user" => matches(user.or_else(|| self.options.word("User")).unwrap_or(local_user)),
            "localuser" => matches(local_user),
            "tagged" => matches(self.options.word("Tag").unwrap_or_default()),
            "exec" => (self.evaluate)(LocalCondition::Exec(value), line, &self.options),
            "localnetwork" => (self.evaluate)(LocalCondition::Network(value), line, &self.options),
            _ => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{MatchContext, options, parse, words};

    #[track_caller]
    fn check(text: &str, host: &str, keyword: &str, want: Option<&str>) {
        let files = [parse("config", text)];
        let context = MatchContext { host, user: None, local_user: "me" };
        let options = options(&files, &context);
        assert_eq!(options.get(keyword).map(|line| line.words.join(" ")).as_deref(), want, "{host}: {text}");
    }

    #[test]
    fn first_matching_line_takes_precedence() {
        let text = "# mine\nHost web-* !web-9 \"db\"\n  port=2222\n\tUser = core\nHost *\nPort 22 # usual\nUser root\n";
        for (host, port, user) in [
            ("web-1", "2222", "core"),
            ("WEB-1", "2222", "core"),
            ("web-9", "22", "root"),
            ("db", "2222", "core"),
        ] {
            check(text, host, "Port", Some(port));
            check(text, host, "USER", Some(user));
        }
        check("User a\nHost x\nUser b\n", "x", "User", Some("a"));
        check("Host x\nUser b\n", "y", "User", None);
    }

    #[test]
    fn match_lines_apply_if_their_conditions_hold() {
        for (condition, holds) in [
            ("all", true),
            ("host a,b", true),
            ("host=a", true),
            ("!host a", false),
            ("originalhost a user you", false),
            ("user me localuser me", true),
            ("final", true),
            ("final !final", false),
            ("exec \"test -e /x\"", false),
            ("host a exec true", false),
        ] {
            let text = format!("Match {condition}\nPort 23\nMatch all\nUser you\n");
            check(&text, "a", "Port", holds.then_some("23"));
            check(&text, "a", "User", Some("you"));
        }
        // The block of an unsupported condition must not be applied to the preceding host.
        let text = "Host a\nMatch exec x\nPort 1\n";
        check(text, "a", "Port", None);
        let files = [parse("config", text)];
        let options = options(&files, &MatchContext { host: "a", user: None, local_user: "me" });
        assert_eq!(options.unread[0].place, "config line 2");
        // `Match host` uses the name that `HostName` sets.
        check("Host a\nHostName b\nMatch host b\nPort 7\n", "a", "Port", Some("7"));
        check("Host a\nTag prod\nMatch tagged prod\nPort 7\n", "a", "Port", Some("7"));
        check("Host a\nTag prod\nMatch tagged prod\nPort 7\n", "b", "Port", None);
    }

    #[test]
    fn arguments_are_split_as_openssh_does() {
        for (text, want) in [
            ("a  b", &["a", "b"][..]),
            ("\"a b\" 'c d'e", &["a b", "c de"]),
            (r#"a\ b "\"" \x"#, &["a b", "\"", r"\x"]),
            ("a #b", &["a"]),
            ("a#b", &["a#b"]),
            ("\"\"", &[""]),
            ("\"open end", &["open end"]),
            ("", &[]),
        ] {
            assert_eq!(words(text), want, "{text}");
        }
    }

    #[test]
    fn included_files_apply_where_they_are_included() {
        let mut main = parse("config", "Host a\nInclude more\nHost *\nUser last\n");
        main[1].included =
            vec![parse("more", "Port 5\nHost b\nPort 6\n"), parse("more-2", "User included\n")];
        let files = [main];
        for (host, port, user) in [("a", Some("5"), "included"), ("b", None, "last")] {
            let options = options(&files, &MatchContext { host, user: None, local_user: "me" });
            assert_eq!(options.get("Port").map(|line| line.words[0].as_str()), port);
            assert_eq!(options.get("User").unwrap().words[0], user);
        }
    }
}
