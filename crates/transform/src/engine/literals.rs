//! Finds ids that a script writes as plain numbers. JavaScript rounds those, so `id === 1234567890123456789` would be
//! false for the very event that it is meant for.

use super::failure::Failure;
use super::realm::Realm;
use crate::body::form::{Form, Value};
use crate::{Input, Limits};

const MAX_SAFE_INTEGER: u128 = (1 << 53) - 1;

/// The integers beyond 2^53 in a program's text, each with its place.
pub(super) struct Literals(Vec<(usize, String)>);

impl Literals {
    pub(super) fn find(program: &str, limits: Limits) -> Self {
        let mut found = Vec::new();
        keep_code(
            program,
            &long_integers(program).collect::<Vec<_>>(),
            limits,
            &mut found,
        );
        Self(found)
    }

    /// Fails if the event has one of the integers.
    pub(super) fn refuse(&self, program: &str, input: &Input) -> Result<(), Failure> {
        if self.0.is_empty() {
            return Ok(());
        }
        let (json, _) = input.json();

        // A script may parse JSON out of a field, too.
        let (form, query) = (input.form(), input.query_form());
        let fields = form.iter().chain([&query]).flat_map(Form::fields);
        let texts = fields.filter_map(|(_, value)| {
            if let Value::Text(text) = value {
                Some(text)
            } else {
                None
            }
        });
        let texts: Vec<_> = texts
            .chain([json.text])
            .chain(input.metadata.as_ref().map(|it| it.to_string().into()))
            .collect();
        let found = texts
            .iter()
            .flat_map(|text| long_integers(text))
            .find_map(|(_, id)| self.0.iter().find(|(_, digits)| digits == id));
        found.map_or(Ok(()), |(at, digits)| {
            Err(Failure::Thrown {
                message: format!(
                    "{digits} is too long for a plain number, so it can't be compared with that of this event: write \
                     {digits}n, or put it in quotes"
                ),
                line: Some(program[..*at].matches('\n').count() + 1),
            })
        })
    }
}

fn long_integers(text: &str) -> impl Iterator<Item = (usize, &str)> {
    let words = text.split(|c: char| !c.is_alphanumeric() && !"_$.".contains(c));
    let long = words.filter(|word| {
        word.parse::<u128>()
            .is_ok_and(|number| number > MAX_SAFE_INTEGER)
    });
    long.map(|word| (word.as_ptr().addr() - text.as_ptr().addr(), word))
}

/// Asks the parser which of the integers are code: only in a string, a pattern or a comment can `@` replace a digit.
fn keep_code(
    program: &str,
    integers: &[(usize, &str)],
    limits: Limits,
    found: &mut Vec<(usize, String)>,
) {
    let mut marked = program.to_owned();
    integers
        .iter()
        .for_each(|(at, _)| marked.replace_range(at + 1..at + 2, "@"));
    match integers {
        [] => {}
        _ if !matches!(
            Realm::new(&marked, limits, false),
            Err(Failure::Syntax { .. })
        ) => {}
        [(at, digits)] => found.push((*at, (*digits).to_owned())),
        _ => integers
            .chunks(integers.len().div_ceil(2))
            .for_each(|half| keep_code(program, half, limits, found)),
    }
}
