//! Why a script failed, and the sentence that tells its author what to do.

use hookgate_config::{ScriptEnv, ScriptSource, show_duration, show_size};
use rquickjs::{Coerced, Ctx, Value};

use super::loops;
use super::program::FILE;
use crate::body::EncodeError;
use crate::{Limits, ScriptError};

const MAX_MESSAGE_LENGTH: usize = 400;
const FUNCTION: &str =
    "write `event => ({ body: … })` or `export default function (event, env) { … }`";

pub(super) enum Failure {
    /// The text can't be parsed. The place is a line and a column.
    Syntax {
        message: String,
        place: (usize, usize),
    },
    Thrown {
        message: String,
        line: Option<usize>,
    },
    /// `is_exact` if it was stopped in a built-in function, which the script called in that line.
    Time {
        line: Option<usize>,
        is_exact: bool,
    },
    Memory {
        line: Option<usize>,
    },
    Stack {
        line: Option<usize>,
    },
    /// The result has this many bytes.
    Output(usize),
    NoFunction,
    /// Something is wrong with the script or its result, and the text says what to write.
    Misfit(String),
}

impl From<EncodeError> for Failure {
    fn from(EncodeError(why): EncodeError) -> Self {
        Self::Misfit(why)
    }
}

impl Failure {
    /// Takes the exception that is pending in `ctx`.
    pub(super) fn caught(ctx: &Ctx<'_>, error: &rquickjs::Error) -> Self {
        if !ctx.has_exception() {
            return match error {
                rquickjs::Error::WouldBlock => Self::Misfit(
                    "the function's promise never settles: a script has no timers and no I/O to wait for".into(),
                ),
                rquickjs::Error::Allocation => Self::Memory { line: None },
                other => Self::Misfit(format!("the result can't be read: {other}")),
            };
        }

        let thrown = ctx.catch();
        let text = |value: Value<'_>| {
            value
                .get::<Coerced<rquickjs::String<'_>>>()
                .ok()?
                .to_string_lossy()
                .ok()
        };
        let stack = thrown
            .as_object()
            .and_then(|error| text(error.get("stack").ok()?))
            .unwrap_or_default();
        let line = place(&stack).map(|(line, _)| line);
        let is_plain = thrown.is_object() && !thrown.is_error();
        let json = is_plain
            .then(|| ctx.json_stringify(&thrown).ok()??.to_string_lossy().ok())
            .flatten();
        let message = json
            .filter(|json| json != "{}")
            .or_else(|| text(thrown.clone()));

        // Reading the exception can throw another.
        ctx.catch();
        match message.as_deref() {
            // Without memory for an error, the engine throws `null`.
            _ if thrown.is_null() => Self::Memory { line },
            Some(message) if message.starts_with("InternalError: out of memory") => {
                Self::Memory { line }
            }
            Some("InternalError: interrupted") => Self::Time {
                line,
                is_exact: stack
                    .lines()
                    .next()
                    .is_some_and(|frame| !frame.contains(FILE))
                    && line.is_some(),
            },
            // The first is an error whose message did not fit.
            Some("InternalError" | "InternalError: string too long") => Self::Memory { line },
            Some("RangeError: Maximum call stack size exceeded") => Self::Stack { line },
            Some(message) if thrown.is_error() => Self::Thrown {
                message: message.to_owned(),
                line,
            },
            Some(message) => Self::Thrown {
                message: format!("the script threw {message}"),
                line,
            },
            None if thrown.is_error() => Self::Memory { line },
            None => Self::Thrown {
                message: "the script threw a value that has no text".to_owned(),
                line,
            },
        }
    }

    /// Takes the exception of parsing a script.
    pub(super) fn from_parse_error(ctx: &Ctx<'_>, error: &rquickjs::Error) -> Self {
        if !ctx.has_exception() {
            return Self::caught(ctx, error);
        }
        let thrown = ctx.catch();
        let stack = thrown.as_exception().and_then(rquickjs::Exception::stack);
        match Self::caught(ctx, &ctx.throw(thrown)) {
            Self::Thrown { message, .. } => Self::Syntax {
                message,
                place: place(&stack.unwrap_or_default()).unwrap_or((1, 1)),
            },
            other => other,
        }
    }

    pub(super) fn line(&self) -> Option<usize> {
        match self {
            Self::Syntax {
                place: (line, _), ..
            } => Some(*line),
            Self::Thrown { line, .. }
            | Self::Time { line, .. }
            | Self::Memory { line }
            | Self::Stack { line } => *line,
            Self::Output(_) | Self::NoFunction | Self::Misfit(_) => None,
        }
    }

    /// Whether the engine refused to change a frozen object, which may be a built-in one.
    pub(super) fn is_about_freezing(&self) -> bool {
        let phrases = [
            "read-only",
            "not extensible",
            "not configurable",
            "could not delete",
        ];
        self.type_error()
            .is_some_and(|message| phrases.iter().any(|phrase| message.contains(phrase)))
    }

    /// Whether a BigInt was used where JavaScript accepts only a number.
    pub(super) fn is_about_bigint(&self) -> bool {
        self.type_error()
            .is_some_and(|message| message.to_ascii_lowercase().contains("bigint"))
    }

    fn type_error(&self) -> Option<&str> {
        match self {
            Self::Thrown { message, .. } => message.strip_prefix("TypeError: "),
            _ => None,
        }
    }

    pub(super) fn explained(
        &self,
        source: &ScriptSource,
        limits: Limits,
        env: &ScriptEnv,
    ) -> ScriptError {
        let last = source.text.trim_end().lines().count().max(1);
        let line = match self {
            Self::Time {
                line,
                is_exact: false,
            } => loops::line(&source.text, *line),
            Self::NoFunction => Some(last),
            // The engine also reads a line that follows the script.
            _ => self.line().map(|line| line.clamp(1, last)),
        };

        // Secrets are hidden first, because a part of one would not be recognised.
        let short = |message: &str| one_line(&env.hide(message), MAX_MESSAGE_LENGTH);
        let advised = |message: &str, advice: Option<&str>| match advice {
            Some(advice) => format!("{}: {advice}", short(message)),
            None => short(message),
        };
        let why = match self {
            Self::Syntax {
                place: (line, _), ..
            } if *line > last => {
                "SyntaxError: unexpected end of the script: close each bracket, and each only once"
                    .to_owned()
            }
            Self::Syntax { message, .. } => {
                let code = line
                    .and_then(|line| source.text.lines().nth(line - 1))
                    .unwrap_or_default();
                advised(message, syntax_advice(&source.name, code.trim()))
            }
            Self::Thrown { message, .. } => advised(message, advice(message)),
            Self::Time { .. } => format!(
                "the script ran longer than its time limit of {}: look for an endless loop, or raise \
                 `transform_limits.time`",
                show_duration(limits.time)
            ),
            Self::Memory { .. } => format!(
                "the script needs more than its memory limit of {}: let it keep less, or raise \
                 `transform_limits.memory`",
                show_size(limits.memory)
            ),
            Self::Stack { .. } => {
                "stack overflow: the script recurses without end, or the event is nested too deeply"
                    .to_owned()
            }
            Self::Output(size) => format!(
                "the result has {size} bytes, more than the output limit of {}: return less, or raise \
                 `transform_limits.output`",
                show_size(limits.output)
            ),
            Self::NoFunction => format!("this is no function: {FUNCTION}"),
            Self::Misfit(message) => short(message),
        };

        let line = line
            .map(|line| format!(", line {line}"))
            .unwrap_or_default();
        ScriptError {
            text: format!("{}{line}: {why}", source.name),
            is_transient: false,
        }
    }
}

/// The line and column of the innermost frame of a stack trace that is in the script.
pub(super) fn place(stack: &str) -> Option<(usize, usize)> {
    let mut numbers = stack
        .split_once(&format!("{FILE}:"))?
        .1
        .split([':', ')', '\n'])
        .map(str::parse);
    Some((
        numbers.next()?.ok()?,
        numbers.next().and_then(Result::ok).unwrap_or(1),
    ))
}

/// Cuts a text to `most` characters, and escapes what a terminal or a log would act on.
pub(super) fn one_line(text: &str, most: usize) -> String {
    let mut line = String::new();
    for (count, c) in text.chars().enumerate() {
        match c {
            _ if count == most => return line + "…",
            _ if c.is_control() => line.extend(c.escape_debug()),
            _ => line.push(c),
        }
    }
    line
}

const NO_MODULES: &str =
    "a script can't load modules, so copy the code into it, or bundle it into one file";

fn syntax_advice(name: &str, code: &str) -> Option<&'static str> {
    // As in `(event: Event)` and `const id: string`.
    let has_type = |before| {
        let after = code.split(before).skip(1);
        after
            .filter_map(|rest| rest.split_once(':'))
            .any(|(name, _)| name.chars().all(char::is_alphanumeric))
    };
    let starts = |words: &[&str]| {
        words
            .iter()
            .any(|word| code.trim_start_matches("export ").starts_with(word))
    };
    if name.ends_with(".ts") || starts(&["interface ", "type ", "enum ", "import type "]) {
        Some(
            "this looks like TypeScript, so compile it to JavaScript first, or write the types in JSDoc comments",
        )
    } else if starts(&["import ", "import{"]) {
        Some(NO_MODULES)
    } else if ["(", "const ", "let "].into_iter().any(has_type) {
        Some("if these are TypeScript's types, remove them, or write them in JSDoc comments")
    } else if code.contains("await ") {
        Some("`await` works only inside an `async` function")
    } else if code.contains("=> {") && code.contains(':') {
        Some(
            "an arrow function that returns an object needs parentheses, as in event => ({ body: … })",
        )
    } else {
        None
    }
}

fn advice(message: &str) -> Option<&'static str> {
    if message.starts_with("ReferenceError: could not load module") {
        return Some(NO_MODULES);
    }
    if message.starts_with("TypeError: ") && message.to_ascii_lowercase().contains("bigint") {
        return Some(
            "an integer beyond 2^53 is a BigInt, which keeps its digits and does not mix with numbers; write 1n in \
             place of 1, or Number(value) where rounding does no harm",
        );
    }
    if message.starts_with("URIError: ")
        && (message.contains("surrogate") || message.contains("invalid character"))
    {
        return Some(
            "the text was cut within a character, so call toWellFormed() on it, or cut [...text]",
        );
    }
    Some(
        match message
            .strip_prefix("ReferenceError: ")?
            .strip_suffix(" is not defined")?
        {
            "require" => NO_MODULES,
            "addHandler" => {
                "in place of Hookdeck's addHandler(\"transform\", (request, context) => …), write \
             `export default (event, env) => …`; `event` has `body`, `headers`, `path` and `query`"
            }
            "process" => {
                "set `transform_env`, and read it from the function's second argument, as in (event, env) => …"
            }
            "event" | "env" => "a script is a function, so begin it with `(event, env) =>`",
            "fetch" | "XMLHttpRequest" | "setTimeout" | "setInterval" => {
                "a script has no I/O and no timers"
            }
            "Buffer" => "use atob, btoa, TextEncoder, TextDecoder, event.bytes or Uint8Array",
            "Blob" | "File" | "FormData" | "Headers" | "Request" | "Response" => {
                "a script has none, so use a plain object"
            }
            "WeakRef"
            | "FinalizationRegistry"
            | "SharedArrayBuffer"
            | "Atomics"
            | "WebAssembly"
            | "Temporal" => "a script does not have it",
            "Intl" => "a script has no locales, so use toFixed or toISOString",
            "crypto" => "a script has no cryptography; for a unique id, use event.key",
            _ => "check its spelling, or declare it with const or let",
        },
    )
}
