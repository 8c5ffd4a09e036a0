//! Finds the function in a script, however it is written.
//!
//! The script becomes the body of a function, so that it is parsed once and yet has new variables for each event. No
//! edit adds a line. What is code and what is a string or a comment is left to the engine's parser.

use super::failure::Failure;
use super::realm::Realm;
use crate::Limits;

/// The script's name in the engine's stack traces.
pub(super) const FILE: &str = "<script>";
/// How many places are tried as the start of a function that stands alone, from each end of the script.
const MAX_START_CANDIDATES: usize = 20;
/// The inner function lets a script declare a `module` of its own.
const OPENING: &str = "(module, exports) => (function () {";
/// The JavaScript expression that finds the script's function by name, unless an `export` names another function.
const DECLARED: &str = "typeof transform === 'function' ? transform : typeof handler === 'function' ? handler : undefined";

/// Returns JavaScript for a function of `module` and `exports` that runs the script's top level.
pub(super) fn compile(text: &str, limits: Limits) -> Result<String, Failure> {
    let text = text.strip_prefix('\u{feff}').unwrap_or(text);
    let mut code = text
        .strip_prefix("#!")
        .map_or_else(|| text.to_owned(), |rest| format!("//{rest}"));
    let mut declared = DECLARED.to_owned();

    // `export` is a syntax error inside a function. Rewrite each one that the parser reports, and parse again.
    let mut failure = loop {
        let failure = match checked(&code, &declared, limits) {
            Ok(program) => return Ok(program),
            Err(failure) => failure,
        };
        match &failure {
            Failure::Syntax { place, .. } if remove_export(&mut code, *place, &mut declared) => {}
            Failure::Syntax { .. } | Failure::NoFunction => break failure,
            _ => return Err(failure),
        }
    };

    // The script may have a bare function, such as `event => …`. Try to export it at each position where it may begin.
    let alone = function_starts(&code)
        .rev()
        .take(MAX_START_CANDIDATES)
        .chain(function_starts(&code).take(MAX_START_CANDIDATES));
    let alone = alone.map(|at| format!("{};exports.default = {}", &code[..at], &code[at..]));

    // The last finds a single function with a name of its own.
    for code in alone.chain([format!("exports.default = ({code}\n)")]) {
        match checked(&code, &declared, limits) {
            Ok(program) => return Ok(program),
            // A function without a name is no statement, so the script's own mistake is the one that stands furthest
            // down.
            Err(other @ Failure::Syntax { .. })
                if is_nameless(&failure) && other.line() >= failure.line() =>
            {
                failure = other
            }
            Err(_) => {}
        }
    }
    Err(failure)
}

fn is_nameless(failure: &Failure) -> bool {
    matches!(failure, Failure::Syntax { message, .. } if message.contains("function name expected"))
}

/// Wraps `code` in a function, and returns that program if its top level runs and provides a function to call.
fn checked(code: &str, declared: &str, limits: Limits) -> Result<String, Failure> {
    let program = format!("{OPENING}{code}\n;return {declared} }})()");
    Realm::new(&program, limits, false)?
        .find_function()
        .map(|()| program)
}

/// Rewrites the `export` at which the parser stopped. False if there is none.
fn remove_export(code: &mut String, (line, column): (usize, usize), declared: &mut String) -> bool {
    let start: usize = code
        .split_inclusive('\n')
        .take(line.saturating_sub(1))
        .map(str::len)
        .sum();

    // The first line is longer in the program, and columns count bytes.
    let column = if line == 1 {
        column.saturating_sub(OPENING.len())
    } else {
        column
    };
    let at = start + column.saturating_sub(1);
    let Some(rest) = code
        .get(at..)
        .and_then(|rest| rest.strip_prefix("export"))
        .filter(|rest| word(rest).is_empty())
    else {
        return false;
    };

    let (kept, replacement) = if let Some(value) = after("default", rest) {
        let function = after("function", after("async", value).unwrap_or(value));
        match function
            .map(|rest| word(rest.trim_start()))
            .filter(|name| !name.is_empty())
        {
            Some(name) => {
                name.clone_into(declared);
                (value, "")
            }
            None => (value, ";exports.default ="),
        }
    } else if let Some((list, rest)) = rest
        .trim_start()
        .strip_prefix('{')
        .and_then(|rest| rest.split_once('}'))
    {
        for item in list.split(',') {
            if let [name, "as", "default" | "transform"] =
                item.split_whitespace().collect::<Vec<_>>()[..]
            {
                name.clone_into(declared);
            }
        }
        (rest, ";")
    } else {
        (rest, "")
    };

    let removed = at..code.len() - kept.len();
    let replacement =
        replacement.to_owned() + &"\n".repeat(code[removed.clone()].matches('\n').count());
    code.replace_range(removed, &replacement);
    true
}

/// The places where a statement may begin that is an arrow function, or a function without a name.
fn function_starts(code: &str) -> impl DoubleEndedIterator<Item = usize> {
    let starts = [0].into_iter().chain(
        code.match_indices(['\n', ';', '}', '/'])
            .map(|(at, _)| at + 1),
    );
    starts.filter(|at| {
        let rest = code[*at..].trim_start_matches([' ', '\t']);
        let rest = after("async", rest).unwrap_or(rest);
        let rest = after("function", rest)
            .unwrap_or(rest)
            .trim_start_matches([' ', '\t']);
        rest.starts_with('(')
            || (!word(rest).is_empty() && rest[word(rest).len()..].trim_start().starts_with("=>"))
    })
}

/// The name or keyword that `text` begins with.
fn word(text: &str) -> &str {
    text.split(|c: char| !c.is_alphanumeric() && c != '_' && c != '$')
        .next()
        .unwrap_or_default()
}

/// What follows `keyword`, if `text` begins with it.
fn after<'t>(keyword: &str, text: &'t str) -> Option<&'t str> {
    let text = text.trim_start();
    (word(text) == keyword).then(|| &text[keyword.len()..])
}
