//! Statements in the form that a database driver executes.

use std::str::FromStr;

use super::rejection::InvalidInput;

/// How a driver marks the parameters of a statement. Parses from the form shown for each variant.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Placeholder {
    /// `?`
    Question,
    /// `%s`
    Format,
    /// `$1`
    Numbered,
    /// `:name`
    Named,
}

impl FromStr for Placeholder {
    type Err = InvalidInput;

    fn from_str(style: &str) -> Result<Self, InvalidInput> {
        match style {
            "?" => Ok(Self::Question),
            "%s" => Ok(Self::Format),
            "$1" => Ok(Self::Numbered),
            ":name" => Ok(Self::Named),
            _ => Err(InvalidInput::Placeholder(style.to_owned())),
        }
    }
}

/// A SQL statement and its parameters.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Statement {
    /// The SQL text.
    pub sql: String,
    /// One parameter per placeholder, in order. A name can occur more than once.
    pub parameters: Vec<Parameter>,
    /// Whether the statement returns a row.
    pub returns_row: bool,
}

/// A parameter of a [`Statement`].
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Parameter {
    /// The name, for [`Placeholder::Named`].
    pub name: &'static str,
    /// The value. Tokens are text too, because many drivers have no unsigned 64-bit type.
    pub value: String,
    /// Whether to bind the value as UTF-8 bytes, which the connection's character set cannot alter.
    pub is_binary: bool,
}

impl Statement {
    /// Replaces each `:name` of `parameters` in `template` with a placeholder.
    pub(super) fn new(
        template: &str,
        style: Placeholder,
        parameters: &[Parameter],
        returns_row: bool,
    ) -> Self {
        let mut pieces = template.split(':');
        let mut sql = pieces.next().unwrap_or_default().to_owned();
        let mut bound = Vec::new();
        for piece in pieces {
            let found = parameters.iter().find_map(|it| Some((it, piece.strip_prefix(it.name)?)));
            let Some((parameter, rest)) = found else {
                sql.extend([":", piece]);
                continue;
            };
            bound.push(parameter.clone());
            match style {
                Placeholder::Question => sql.push('?'),
                Placeholder::Format => sql.push_str("%s"),
                Placeholder::Numbered => sql.extend(["$", &bound.len().to_string()]),
                Placeholder::Named => sql.extend([":", parameter.name]),
            }
            sql.push_str(rest);
        }
        Self { sql, parameters: bound, returns_row }
    }
}
