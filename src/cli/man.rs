//! `man`: prints one manual page with every command, in [roff](https://man7.org/linux/man-pages/man7/groff_man.7.html).
//! `clap_mangen` would write a page for each command, so it only renders the options.

use std::collections::HashSet;

use clap::{Arg, Command};
use clap_mangen::Man;
use clap_mangen::roff::{Roff, bold, roman};
use hookgate_client::{Exit, Failure, Invocation};

use super::help;

/// The heading of the options that many commands repeat. The page lists them once.
const OPERATOR_API: &str = "Admin API";

/// Left-aligns the text and turns hyphenation off, so that a name is never split. The macros reset the first two
/// requests from the string and the register. `Aq` is how `clap_mangen` writes an apostrophe.
const HEAD: &str = concat!(
    ".TH HOOKGATE 1 \"\" \"hookgate ",
    env!("CARGO_PKG_VERSION"),
    "\" \"User Commands\"\n.ad l\n.nh\n.ds AD l\n.nr HY 0\n.ds Aq \\(aq\n.SH NAME\nhookgate \\- webhook gateway\n"
);

const ENVIRONMENT: [(&str, &str); 7] = [
    (
        "HOOKGATE_CONFIG",
        "The configuration file, unless --config names one.",
    ),
    (
        "HOOKGATE__SECTION__KEY",
        "Overrides an option of the file, such as HOOKGATE__LOG__LEVEL for log.level.",
    ),
    ("HOOKGATE_TOKEN", "The token for the admin API."),
    (
        "HOOKGATE_PG_BIN",
        "The folder with the programs for hookgate's own Postgres.",
    ),
    (
        "OTEL_*",
        "OpenTelemetry's standard variables for traces, such as OTEL_EXPORTER_OTLP_ENDPOINT.",
    ),
    (
        "NOTIFY_SOCKET",
        "Where a gateway tells systemd that it is ready, reloads or stops.",
    ),
    (
        "FDSTORE",
        "If above 0, a gateway has systemd keep the socket of server.ingest open during a restart.",
    ),
];

const SIGNALS: [(&str, &str); 2] = [
    (
        "SIGTERM, SIGINT",
        "A gateway lets requests and running handlers finish, and stops. A second signal ends it.",
    ),
    (
        "SIGHUP",
        "A gateway reloads its configuration. In a terminal, it stops instead.",
    ),
];

pub(super) fn run(invocation: &Invocation) -> Result<Exit, Failure> {
    let written = invocation
        .screen
        .bytes(page(super::definition()).as_bytes());
    written
        .map(|()| Exit::Done)
        .map_err(|error| Failure::no(format!("the page can't be written: {error}")))
}

fn page(mut program: Command) -> String {
    let groups = help::groups(&program);
    program.build();
    let mut page = Page(HEAD.to_owned());
    page.heading("SH", "SYNOPSIS");
    page.usage(&program);
    page.heading("SH", "DESCRIPTION");
    page.text(&about(&program));
    page.heading("SH", "OPTIONS");
    page.options(&program, |_| true);
    page.heading("SS", OPERATOR_API);
    let mut seen = HashSet::new();
    for command in with_descendants(&program) {
        page.options(command, |option| {
            is_shared(option) && seen.insert(option.get_id().clone())
        });
    }
    for (title, names) in groups {
        page.heading("SH", &format!("COMMANDS: {}", title.to_uppercase()));
        let commands = names
            .iter()
            .filter_map(|name| program.find_subcommand(name));
        commands
            .flat_map(with_descendants)
            .for_each(|command| page.command(command));
    }
    page.heading("SH", "EXIT STATUS");
    Exit::ALL
        .iter()
        .for_each(|exit| page.item(&exit.code().to_string(), exit.meaning()));
    for (title, items) in [("ENVIRONMENT", &ENVIRONMENT[..]), ("SIGNALS", &SIGNALS[..])] {
        page.heading("SH", title);
        items
            .iter()
            .for_each(|(name, meaning)| page.item(name, meaning));
    }
    page.heading("SH", "EXAMPLES");
    page.text(help::EXAMPLES.trim_start_matches("Examples:\n"));
    page.heading("SH", "SEE ALSO");
    page.text(concat!("The manual: ", env!("CARGO_PKG_REPOSITORY")));
    page.0.chars().map(as_typed).collect()
}

fn is_shared(option: &Arg) -> bool {
    option.get_help_heading() == Some(OPERATOR_API)
}

fn with_descendants(command: &Command) -> Vec<&Command> {
    let children = command
        .get_subcommands()
        .filter(|child| child.get_name() != "help" && !child.is_hide_set());
    [command]
        .into_iter()
        .chain(children.flat_map(with_descendants))
        .collect()
}

fn about(command: &Command) -> String {
    command
        .get_long_about()
        .or(command.get_about())
        .map(ToString::to_string)
        .unwrap_or_default()
}

struct Page(String);

impl Page {
    fn command(&mut self, command: &Command) {
        self.heading("SS", command.get_bin_name().unwrap_or(command.get_name()));
        self.text(&about(command));
        self.usage(command);
        self.options(command, |option| {
            !option.is_global_set() && option.get_id() != "help" && !is_shared(option)
        });
        if command.get_arguments().any(is_shared) {
            self.text("It takes the options for the admin API.");
        }
        if let Some(more) = command.get_after_long_help().or(command.get_after_help()) {
            self.text(&more.to_string());
        }
    }

    fn usage(&mut self, command: &Command) {
        let usage = command.clone().render_usage().to_string();
        for form in usage.trim_start_matches("Usage:").lines() {
            // `\:` allows a line break.
            self.0 += &Roff::new()
                .control("PP", [])
                .text([bold(form.trim())])
                .to_roff()
                .replace('|', "|\\:");
        }
    }

    /// Adds the options that `is_wanted` accepts, without the heading that `clap_mangen` gives them.
    fn options(&mut self, command: &Command, mut is_wanted: impl FnMut(&Arg) -> bool) {
        let command = command.clone().mut_args(|it| {
            if is_wanted(&it) {
                it.help_heading(None)
            } else {
                it.hide(true)
            }
        });
        let mut section = Vec::new();
        // Writing to memory can't fail.
        let _ = Man::new(command).render_options_section(&mut section);
        self.0.extend(
            String::from_utf8_lossy(&section)
                .split_once(".SH OPTIONS\n")
                .map(|(_, options)| options),
        );
    }

    fn heading(&mut self, level: &str, title: &str) {
        self.0 += &Roff::new()
            .control(level, [&*title.replace('-', "\\-")])
            .to_roff();
    }

    fn item(&mut self, name: &str, meaning: &str) {
        self.0 += &Roff::new()
            .control("TP", [])
            .text([bold(name)])
            .text([roman(meaning)])
            .to_roff();
    }

    /// Adds paragraphs. A line that is indented is an example, and keeps its layout.
    fn text(&mut self, text: &str) {
        for paragraph in text.split("\n\n") {
            let lines: Vec<&str> = paragraph.lines().collect();
            for lines in lines.chunk_by(|one, next| one.starts_with(' ') == next.starts_with(' ')) {
                let (begin, end) = if lines[0].starts_with(' ') {
                    (".nf\n", ".fi\n")
                } else {
                    ("", "")
                };
                self.0 += &format!(
                    ".PP\n{begin}{}{end}",
                    Roff::from(lines.join("\n")).to_roff()
                );
            }
        }
    }
}

/// Escapes what roff would typeset so that it can't be pasted into a shell.
fn as_typed(character: char) -> String {
    match character {
        '\'' => "\\(aq".to_owned(),
        '`' => "\\(ga".to_owned(),
        '^' => "\\(ha".to_owned(),
        '~' => "\\(ti".to_owned(),
        _ if character.is_ascii() => character.to_string(),
        _ => format!("\\[u{:04X}]", u32::from(character)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_page_has_every_command_and_option() {
        let mut program = crate::cli::definition();
        let page = page(program.clone()).replace("\\-", "-");
        program.build();
        for command in &with_descendants(&program)[1..] {
            let heading = format!(".SS \"{}\"\n", command.get_bin_name().unwrap());
            assert_eq!(page.matches(&heading).count(), 1, "{heading}");
            for long in command
                .get_arguments()
                .filter(|option| !option.is_hide_set())
                .filter_map(Arg::get_long)
            {
                assert!(page.contains(&format!("--{long}")), "--{long} of {heading}");
            }
        }
    }

    #[test]
    fn help_text_is_escaped_for_roff() {
        let mut page = Page(String::new());
        page.text(".env isn't read\n  a \\n →");
        let typed: String = page.0.chars().map(as_typed).collect();
        assert_eq!(
            typed,
            ".PP\n\\&.env isn\\(aqt read\n.PP\n.nf\n  a \\\\n \\[u2192]\n.fi\n"
        );
    }
}
