//! Limits on the regular expressions of one request, checked before they are compiled.
//!
//! The size limit of the `regex` crate applies only to the finished automaton. Before that, the crate expands every Unicode
//! class (6 KiB for `\W`) and folds its case (milliseconds for `(?i)\p{Any}`). The syntax tree is cheap to build, and shows how
//! much of this work an expression would cause.

use regex::{Regex, RegexBuilder};
use regex_syntax::ast::parse::Parser;
use regex_syntax::ast::{Ast, ClassSet, ClassSetItem, Flag, Flags, RepetitionKind, RepetitionRange};

/// Maximum combined length of all expressions.
const BYTES_MAX: usize = 4096;
/// Maximum number of capture groups. Matching needs memory for groups × states.
const GROUPS_MAX: u64 = 64;
/// Maximum number of case-folded Unicode classes. Each fold may visit every code point.
const FOLDS_MAX: u64 = 16;
/// Maximum combined size of all expressions; see [`Bounded::size`].
const SIZE_MAX: u64 = 16_384;
/// The size charged for a class or `.`. It is larger than for a literal, because many classes can be active
/// at once during a match.
const CLASS_SIZE: u64 = 8;
/// Maximum size of the lazy DFA's cache. An expression has one cache for each thread that uses it.
const CACHE_BYTES_MAX: usize = 256 * 1024;

/// The limit that the regular expressions of a request exceed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum LimitError {
    /// The expressions are too long.
    #[error("regular expressions are limited to {BYTES_MAX} bytes in one request; shorten them")]
    Bytes,
    /// The expressions have too many capture groups.
    #[error(
        "regular expressions are limited to {GROUPS_MAX} capture groups in one request; use (?:...) to group without capturing"
    )]
    Groups,
    /// The expressions case-fold too many Unicode classes.
    #[error(
        "regular expressions with (?i) are limited to {FOLDS_MAX} Unicode classes in one request; use ASCII ranges such as [a-z0-9]"
    )]
    Folds,
    /// The expressions are too large once repetitions are expanded.
    #[error(
        "regular expressions are limited to a size of {SIZE_MAX} in one request, counting 1 per character, \
         {CLASS_SIZE} per class, and n copies of x for x{{n}}; use + or * instead of large repetition counts"
    )]
    Size,
    /// An expression compiles to more than this number of bytes.
    #[error(
        "a compiled regular expression is limited to {0} bytes; use ASCII ranges such as [a-z0-9] in place of \\w"
    )]
    Compiled(usize),
}

/// A compiled expression that is within the limits.
#[derive(Debug)]
pub struct Bounded {
    pub regex: Regex,
    /// The number of characters and classes, with repetitions expanded. In the worst case, matching takes
    /// this many steps per byte.
    pub size: u64,
}

/// The resources that the regular expressions of one request have used so far.
#[derive(Debug, Default)]
pub struct Budget {
    bytes: usize,
    groups: u64,
    folds: u64,
    size: u64,
}

impl Budget {
    /// Compiles an expression to at most `compiled_bytes`. Returns `None` if it is not a valid regular expression.
    ///
    /// # Errors
    /// Fails if this expression and the earlier ones together exceed a limit.
    pub fn compile(&mut self, text: &str, compiled_bytes: usize) -> Result<Option<Bounded>, LimitError> {
        self.bytes += text.len();
        if self.bytes > BYTES_MAX {
            return Err(LimitError::Bytes);
        }
        // The parser limits the tree's depth, which bounds the recursion in `size_of`.
        let Ok(tree) = Parser::new().parse(text) else { return Ok(None) };
        let mut census = PatternStats::default();
        let size = census.size_of(&tree).max(1);
        self.size = self.size.saturating_add(size);
        self.groups += census.groups;
        self.folds += if census.ignores_case { census.unicode_classes } else { 0 };
        if self.groups > GROUPS_MAX {
            return Err(LimitError::Groups);
        }
        if self.folds > FOLDS_MAX {
            return Err(LimitError::Folds);
        }
        if self.size > SIZE_MAX {
            return Err(LimitError::Size);
        }
        match RegexBuilder::new(text).size_limit(compiled_bytes).dfa_size_limit(CACHE_BYTES_MAX).build() {
            Ok(regex) => Ok(Some(Bounded { regex, size })),
            Err(regex::Error::CompiledTooBig(limit)) => Err(LimitError::Compiled(limit)),
            Err(_) => Ok(None),
        }
    }
}

/// Counts the expensive parts of one expression.
#[derive(Default)]
struct PatternStats {
    groups: u64,
    /// The number of non-ASCII classes that `(?i)` would case-fold.
    unicode_classes: u64,
    /// Whether the flag `i` appears anywhere. Its scope is ignored, which can only overestimate the work.
    ignores_case: bool,
}

impl PatternStats {
    fn size_of(&mut self, tree: &Ast) -> u64 {
        match tree {
            Ast::Empty(_) | Ast::Literal(_) | Ast::Assertion(_) => 1,
            Ast::Flags(set) => {
                self.note(&set.flags);
                0
            }
            // Outside brackets, `\w`, `\d` and `\s` are not folded.
            Ast::Dot(_) | Ast::ClassPerl(_) => CLASS_SIZE,
            Ast::ClassUnicode(_) => {
                self.unicode_classes += 1;
                CLASS_SIZE
            }
            Ast::ClassBracketed(class) => {
                self.folded_set(&class.kind);
                CLASS_SIZE
            }
            Ast::Repetition(repetition) => {
                let copies = match repetition.op.kind {
                    RepetitionKind::Range(
                        RepetitionRange::Exactly(count)
                        | RepetitionRange::AtLeast(count)
                        | RepetitionRange::Bounded(_, count),
                    ) => count.max(1),
                    _ => 1,
                };
                self.size_of(&repetition.ast).max(1).saturating_mul(copies.into())
            }
            Ast::Group(group) => {
                self.groups += u64::from(group.is_capturing());
                if let Some(flags) = group.flags() {
                    self.note(flags);
                }
                self.size_of(&group.ast)
            }
            Ast::Alternation(alternation) => self.size_of_all(&alternation.asts),
            Ast::Concat(concat) => self.size_of_all(&concat.asts),
        }
    }

    fn size_of_all(&mut self, trees: &[Ast]) -> u64 {
        trees.iter().map(|tree| self.size_of(tree)).fold(0, u64::saturating_add)
    }

    fn note(&mut self, flags: &Flags) {
        self.ignores_case |= flags.flag_state(Flag::CaseInsensitive) == Some(true);
    }

    /// Counts a set that is case-folded as a whole: the content of brackets, or an operand of `&&`, `--` or
    /// `~~`. Returns whether the set contains non-ASCII characters.
    fn folded_set(&mut self, set: &ClassSet) -> bool {
        let is_unicode = match set {
            ClassSet::Item(item) => self.is_unicode(item),
            ClassSet::BinaryOp(operation) => {
                let (left, right) = (self.folded_set(&operation.lhs), self.folded_set(&operation.rhs));
                left || right
            }
        };
        self.unicode_classes += u64::from(is_unicode);
        is_unicode
    }

    fn is_unicode(&mut self, item: &ClassSetItem) -> bool {
        match item {
            ClassSetItem::Empty(_) | ClassSetItem::Literal(_) => false,
            ClassSetItem::Range(range) => !range.end.c.is_ascii(),
            ClassSetItem::Ascii(class) => class.negated,
            ClassSetItem::Perl(_) => true,
            ClassSetItem::Unicode(_) => {
                self.unicode_classes += 1;
                true
            }
            ClassSetItem::Bracketed(class) => self.folded_set(&class.kind) || class.negated,
            ClassSetItem::Union(union) => union.items.iter().filter(|item| self.is_unicode(item)).count() > 0,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{Budget, LimitError};

    const COMPILED_BYTES: usize = 1 << 20;

    #[test]
    fn ordinary_expressions_are_within_the_limits() {
        let names: Vec<String> = (0..200).map(|number| format!("service-number-{number}")).collect();
        for text in [
            r"^geo-(.*?)-([^\-]+?)$",
            r"(?i)^([\w-]+)\.([\w-]+)\.(\w+)$",
            r"^([a-z0-9-]{1,63}\.){1,4}example$",
            &format!("(?i){}", "[^a-z]".repeat(100)),
            &format!("^({})$", names.join("|")),
        ] {
            assert!(Budget::default().compile(text, COMPILED_BYTES).unwrap().is_some(), "{text}");
        }
    }

    #[test]
    fn expensive_expressions_are_rejected_with_the_exceeded_limit() {
        let ignoring_case = |class: &str| format!("(?i){}", class.repeat(17));
        for (text, want) in [
            (r"\W".repeat(100_000), LimitError::Bytes),
            ("()".repeat(65), LimitError::Groups),
            (ignoring_case(r"\p{Any}"), LimitError::Folds),
            (ignoring_case(r"[\S]"), LimitError::Folds),
            (ignoring_case(r"[\x00-\x{10FFFF}]"), LimitError::Folds),
            (ignoring_case("[a[^b]]"), LimitError::Folds),
            (ignoring_case("[a[:^digit:]]"), LimitError::Folds),
            (format!(r"(?i:{}\S{})", "[a".repeat(17), "]".repeat(17)), LimitError::Folds),
            (format!(r"(?i)[\S{}]", "--a".repeat(17)), LimitError::Folds),
            ("(a{1000}){1000}".to_owned(), LimitError::Size),
            (format!("a{}", "{4000000000}".repeat(5)), LimitError::Size),
            (r"\w{100}".to_owned(), LimitError::Compiled(COMPILED_BYTES)),
        ] {
            assert_eq!(Budget::default().compile(&text, COMPILED_BYTES).unwrap_err(), want, "{text:.60}");
        }
    }

    #[test]
    fn the_expressions_of_a_request_share_one_budget() {
        let (mut budget, text) = (Budget::default(), "a".repeat(3000));
        assert!(budget.compile(&text, COMPILED_BYTES).is_ok());
        assert_eq!(budget.compile(&text, COMPILED_BYTES).unwrap_err(), LimitError::Bytes);
    }
}
