//! Parses a filter, and checks every selector and operator against the fields that the rows can have.

use corediscover_base::regexp::Budget;

use super::limits::{BYTES_MAX, COMPARISONS_MAX, DEPTH_MAX, REGEX_BYTES_MAX, REGEXES_MAX};
use super::{Absent, Expression, FALSE, FieldShapes, FilterError, LimitError, Shape, TRUE, Test};

/// Parses a whole filter for rows with these fields.
pub(super) fn parse(text: &str, fields: FieldShapes) -> Result<Expression, FilterError> {
    if text.len() > BYTES_MAX {
        return Err(LimitError::Bytes.into());
    }
    let mut parser =
        Parser { text, position: 0, fields, comparisons: 0, regexes: 0, budget: Budget::default() };
    let expression = parser.alternatives(0)?;
    parser.skip_blanks();
    if parser.position < text.len() {
        return Err(parser.wrong("\"and\", \"or\" or the end"));
    }
    Ok(expression)
}

struct Parser<'a> {
    text: &'a str,
    position: usize,
    fields: FieldShapes,
    comparisons: usize,
    regexes: usize,
    budget: Budget,
}

enum Word {
    /// A quoted string.
    Quoted(String),
    /// A selector, name or number.
    Bare(String, Vec<String>),
}

impl Parser<'_> {
    fn rest(&self) -> &str {
        &self.text[self.position..]
    }

    fn skip_blanks(&mut self) {
        self.position += self.rest().len() - self.rest().trim_start().len();
    }

    fn wrong(&self, expected: &'static str) -> FilterError {
        let position = self.text[..self.position].chars().count() + 1;
        FilterError::Syntax { position, offset: self.position, expected }
    }

    /// Consumes a keyword, if it is a whole word.
    fn keyword(&mut self, word: &str) -> bool {
        self.skip_blanks();
        let Some(after) = self.rest().strip_prefix(word) else { return false };
        let symbol = !word.as_bytes()[0].is_ascii_alphabetic();
        if symbol || !after.starts_with(|c: char| c.is_ascii_alphanumeric() || c == '_') {
            self.position += word.len();
            return true;
        }
        false
    }

    fn alternatives(&mut self, depth: usize) -> Result<Expression, FilterError> {
        let mut left = self.conjunction(depth)?;
        while self.keyword("or") {
            left = Expression::Or(Box::new(left), Box::new(self.conjunction(depth)?));
        }
        Ok(left)
    }

    fn conjunction(&mut self, depth: usize) -> Result<Expression, FilterError> {
        let mut left = self.negation(depth)?;
        while self.keyword("and") {
            left = Expression::And(Box::new(left), Box::new(self.negation(depth)?));
        }
        Ok(left)
    }

    fn negation(&mut self, depth: usize) -> Result<Expression, FilterError> {
        if depth > DEPTH_MAX {
            return Err(LimitError::Depth.into());
        }
        if self.keyword("not") {
            return Ok(Expression::Not(Box::new(self.negation(depth + 1)?)));
        }
        if self.keyword("(") {
            let inner = self.alternatives(depth + 1)?;
            return if self.keyword(")") { Ok(inner) } else { Err(self.wrong("\")\"")) };
        }
        self.comparison()
    }

    fn comparison(&mut self) -> Result<Expression, FilterError> {
        self.comparisons += 1;
        if self.comparisons > COMPARISONS_MAX {
            return Err(LimitError::Comparisons.into());
        }
        let first = self.word()?;
        if self.keyword("in") {
            return self.membership(first, false);
        }
        let mark = self.position;
        if self.keyword("not") && self.keyword("in") {
            return self.membership(first, true);
        }
        self.position = mark;
        let Word::Bare(selector, path) = first else { return Err(self.wrong("\"in\" or \"not in\"")) };
        let (negated, operator) = self.operator()?;
        let test = match operator {
            "==" => Test::Equal(self.value()?),
            "contains" => Test::Contains(self.value()?),
            "matches" => {
                self.regexes += 1;
                if self.regexes > REGEXES_MAX {
                    return Err(LimitError::Regexes.into());
                }
                let text = self.value()?;
                let regex = self.budget.compile(&text, REGEX_BYTES_MAX).map_err(LimitError::from)?;
                Test::Matches(regex.ok_or(FilterError::Regex(text))?)
            }
            _ => Test::Empty,
        };
        self.select(selector, path, test, negated)
    }

    fn operator(&mut self) -> Result<(bool, &'static str), FilterError> {
        if self.keyword("==") {
            return Ok((false, "=="));
        }
        if self.keyword("!=") {
            return Ok((true, "=="));
        }
        if self.keyword("is") {
            let negated = self.keyword("not");
            return if self.keyword("empty") { Ok((negated, "empty")) } else { Err(self.wrong("\"empty\"")) };
        }
        let negated = self.keyword("not");
        for word in ["contains", "matches"] {
            if self.keyword(word) {
                return Ok((negated, word));
            }
        }
        Err(self.wrong("an operator"))
    }

    fn membership(&mut self, value: Word, negated: bool) -> Result<Expression, FilterError> {
        let (Word::Quoted(value) | Word::Bare(value, _)) = value;
        match self.word()? {
            Word::Bare(selector, path) => self.select(selector, path, Test::Contains(value), negated),
            Word::Quoted(_) => Err(self.wrong("a selector")),
        }
    }

    fn value(&mut self) -> Result<String, FilterError> {
        let (Word::Quoted(value) | Word::Bare(value, _)) = self.word()?;
        Ok(value)
    }

    fn word(&mut self) -> Result<Word, FilterError> {
        self.skip_blanks();
        if self.rest().starts_with(['"', '`']) {
            return Ok(Word::Quoted(self.quoted()?));
        }
        let start = self.position;
        let mut path = vec![self.name()?];
        loop {
            if self.rest().starts_with('.') {
                self.position += 1;
                path.push(self.name()?);
            } else if self.rest().starts_with("[\"") || self.rest().starts_with("[`") {
                self.position += 1;
                path.push(self.quoted()?);
                if !self.rest().starts_with(']') {
                    return Err(self.wrong("\"]\""));
                }
                self.position += 1;
            } else {
                return Ok(Word::Bare(self.text[start..self.position].to_owned(), path));
            }
        }
    }

    fn name(&mut self) -> Result<String, FilterError> {
        let is_part = |c: char| c.is_ascii_alphanumeric() || "_-/".contains(c);
        let length = self.rest().find(|c| !is_part(c)).unwrap_or(self.rest().len());
        if length == 0 {
            return Err(self.wrong("a selector or a value"));
        }
        let name = self.rest()[..length].to_owned();
        self.position += length;
        Ok(name)
    }

    fn quoted(&mut self) -> Result<String, FilterError> {
        let raw = self.rest().starts_with('`');
        let mut text = String::new();
        let mut escaped = false;
        for (offset, character) in self.rest()[1..].char_indices() {
            match character {
                character if escaped => {
                    escaped = false;
                    text.push(match character {
                        'n' => '\n',
                        't' => '\t',
                        'r' => '\r',
                        other => other,
                    });
                }
                '\\' if !raw => escaped = true,
                '`' if raw => {
                    self.position += offset + 2;
                    return Ok(text);
                }
                '"' if !raw => {
                    self.position += offset + 2;
                    return Ok(text);
                }
                other => text.push(other),
            }
        }
        self.position = self.text.len();
        Err(self.wrong("a closing quote"))
    }

    fn select(
        &self,
        selector: String,
        path: Vec<String>,
        test: Test,
        negated: bool,
    ) -> Result<Expression, FilterError> {
        let Some((shape, in_map)) = shape_at(self.fields, &path) else {
            return Err(FilterError::Selector(selector));
        };
        let (fits, operator) = match (&test, shape) {
            (Test::Equal(_), Shape::Text | Shape::Number | Shape::Boolean) => (true, ""),
            (Test::Equal(_), _) => (false, if negated { "Not Equal" } else { "Equal" }),
            (Test::Matches(_), shape) => (matches!(shape, Shape::Text), "Matches"),
            (Test::Contains(_), shape) => (!matches!(shape, Shape::Number | Shape::Boolean), "In"),
            (Test::Empty, shape) => (!matches!(shape, Shape::Number | Shape::Boolean), "Is Empty"),
        };
        if !fits {
            return Err(FilterError::Operator { operator, selector });
        }
        if let Test::Equal(value) = &test {
            let parser = match shape {
                Shape::Number if value.parse::<i64>().is_err() => Some("ParseInt"),
                Shape::Boolean if !TRUE.iter().chain(&FALSE).any(|known| known == value) => Some("ParseBool"),
                _ => None,
            };
            if let Some(parser) = parser {
                return Err(FilterError::Value { value: value.clone(), selector, parser });
            }
        }
        let absent = match shape {
            _ if in_map => Absent::Nothing,
            Shape::Number => Absent::Zero("0"),
            Shape::Boolean => Absent::Zero("false"),
            _ => Absent::Zero(""),
        };
        let matching = Expression::Match { path, absent, test };
        Ok(if negated { Expression::Not(Box::new(matching)) } else { matching })
    }
}

/// The type of the field at a path, and whether the last step is a key of a map.
fn shape_at(fields: FieldShapes, path: &[String]) -> Option<(Shape, bool)> {
    let (name, rest) = path.split_first()?;
    let (_, shape) = fields.iter().find(|(known, _)| known == name)?;
    match (shape, rest) {
        (shape, []) => Some((*shape, false)),
        (Shape::Fields(inner) | Shape::FieldsList(inner), rest) => shape_at(inner, rest),
        (Shape::TextMap, [_]) => Some((Shape::Text, true)),
        (Shape::TextsMap, [_]) => Some((Shape::Texts, true)),
        (Shape::FieldsMap(inner), [_, rest @ ..]) if !rest.is_empty() => shape_at(inner, rest),
        _ => None,
    }
}
