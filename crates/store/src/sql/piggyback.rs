//! A small statement, such as a heartbeat, that can run alone or as a part of the poller's statement.

use sqlx::{AssertSqlSafe, Encode, Postgres, Type};

use super::Statement;

type BindArgument = Box<dyn FnOnce(Statement) -> Statement + Send>;

/// A statement that returns at most one row, with one column that is not null.
///
/// In a poll it becomes a common table expression, so it does not see what the other piggybacks write, and must not
/// write the same rows. <https://www.postgresql.org/docs/current/queries-with.html#QUERIES-WITH-MODIFYING>
#[must_use = "a statement does nothing until it is run"]
pub struct Piggyback {
    /// Names the table expression, and its column in the poll's row. Only one task may use each name.
    pub(crate) name: &'static str,
    text: String,
    arguments: Vec<BindArgument>,
}

impl Piggyback {
    /// `text` must contain no input, and may use `$` only for its parameters.
    pub(crate) fn new(name: &'static str, text: impl Into<String>) -> Self {
        Self {
            name,
            text: text.into(),
            arguments: Vec::new(),
        }
    }

    /// Binds the next argument.
    pub(crate) fn bind<T>(mut self, value: T) -> Self
    where
        T: Encode<'static, Postgres> + Type<Postgres> + Send + 'static,
    {
        let bind = move |statement: Statement| statement.bind_value(value);
        self.arguments.push(Box::new(bind));
        self
    }

    /// Returns a statement that runs this alone.
    pub fn into_statement(self) -> Statement {
        let statement = Statement::new(AssertSqlSafe(self.text.clone()));
        self.bind_arguments_to(statement)
    }

    pub(super) fn parameter_count(&self) -> usize {
        self.arguments.len()
    }

    /// Returns the text with its parameters renumbered, so that they follow `preceding` other parameters.
    pub(super) fn text_after(&self, preceding: usize) -> String {
        let mut parts = self.text.split('$');
        let mut text = parts.next().unwrap_or_default().to_owned();

        for part in parts {
            let digits = part.bytes().take_while(u8::is_ascii_digit).count();
            let (number, rest) = part.split_at(digits);
            let number = number.parse::<usize>().unwrap_or_default() + preceding;
            text.push_str(&format!("${number}{rest}"));
        }
        text
    }

    pub(super) fn bind_arguments_to(self, mut statement: Statement) -> Statement {
        for bind in self.arguments {
            statement = bind(statement);
        }
        statement
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parameters_are_renumbered() {
        let piggyback = Piggyback::new("sum", "select $2::int + $1 + $10 + $2");
        assert_eq!(piggyback.text_after(8), "select $10::int + $9 + $18 + $10");
    }
}
