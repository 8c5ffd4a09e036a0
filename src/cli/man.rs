//! `man`: prints one manual page with every command, in [roff](https://man7.org/linux/man-pages/man7/groff_man.7.html).

use clap::{Arg, Command};

use super::help;
use hookgate_operations::terminal::Invocation;
use hookgate_operations::terminal::exit::{Exit, Failure};

/// The heading of the options that many commands repeat. The page lists them once.
const OPERATOR_API: &str = "Operator API";

/// Left-aligns the text and turns hyphenation off, so that a name is never split. The macros reset the first two
/// requests from the string and the register.
const HEAD: &str = concat!(
    ".TH HOOKGATE 1 \"\" \"hookgate ",
    env!("CARGO_PKG_VERSION"),
    "\" \"User Commands\"\n.ad l\n.nh\n.ds AD l\n.nr HY 0\n.SH NAME\nhookgate \\- webhook gateway\n"
);

const ENVIRONMENT: [(&str, &str); 6] = [
    ("HOOKGATE_CONFIG", "The configuration file, unless --config names one."),
    ("HOOKGATE__SECTION__KEY", "Overrides an option of the file, such as HOOKGATE__LOG__LEVEL for log.level."),
    ("HOOKGATE_TOKEN", "The token for the operator API."),
    ("HOOKGATE_PG_BIN", "The folder with the programs for hookgate's own Postgres."),
    ("OTEL_*", "OpenTelemetry's standard variables for traces, such as OTEL_EXPORTER_OTLP_ENDPOINT."),
    ("NOTIFY_SOCKET", "Where a gateway tells systemd that it is ready, reloads or stops."),
];

const SIGNALS: [(&str, &str); 2] = [
    ("SIGTERM, SIGINT", "A gateway lets requests and running handlers finish, and stops. A second signal ends it."),
    ("SIGHUP", "A gateway reloads its configuration. In a terminal, it stops instead."),
];

pub(super) fn run(invocation: &Invocation) -> Result<Exit, Failure> {
    let written = invocation.screen.bytes(page(super::definition()).as_bytes());
    written.map(|()| Exit::Done).map_err(|error| Failure::no(format!("the page can't be written: {error}")))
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
    program.get_arguments().for_each(|option| page.option(option));
    page.heading("SS", OPERATOR_API);
    let mut shared = Vec::new();
    for option in with_descendants(&program).into_iter().flat_map(Command::get_arguments) {
        if option.get_help_heading() == Some(OPERATOR_API) && !shared.contains(&option.get_id()) {
            shared.push(option.get_id());
            page.option(option);
        }
    }
    for (title, names) in groups {
        page.heading("SH", &format!("COMMANDS: {}", title.to_uppercase()));
        let commands = names.iter().filter_map(|name| program.find_subcommand(name));
        commands.flat_map(with_descendants).for_each(|command| page.command(command));
    }
    page.heading("SH", "EXIT STATUS");
    Exit::ALL.iter().for_each(|exit| page.item(&exit.code().to_string(), exit.meaning()));
    for (title, items) in [("ENVIRONMENT", &ENVIRONMENT[..]), ("SIGNALS", &SIGNALS[..])] {
        page.heading("SH", title);
        items.iter().for_each(|(name, meaning)| page.item(name, meaning));
    }
    page.heading("SH", "EXAMPLES");
    page.text(help::EXAMPLES.trim_start_matches("Examples:\n"));
    page.heading("SH", "SEE ALSO");
    page.text(concat!("The manual: ", env!("CARGO_PKG_REPOSITORY")));
    page.0
}

fn with_descendants(command: &Command) -> Vec<&Command> {
    let children = command.get_subcommands().filter(|child| child.get_name() != "help" && !child.is_hide_set());
    [command].into_iter().chain(children.flat_map(with_descendants)).collect()
}

fn about(command: &Command) -> String {
    command.get_long_about().or(command.get_about()).map(ToString::to_string).unwrap_or_default()
}

struct Page(String);

impl Page {
    fn command(&mut self, command: &Command) {
        self.heading("SS", command.get_bin_name().unwrap_or(command.get_name()));
        self.text(&about(command));
        self.usage(command);
        let own = command.get_arguments().filter(|option| !option.is_global_set() && option.get_id() != "help");
        let (shared, own): (Vec<_>, Vec<_>) = own.partition(|option| option.get_help_heading() == Some(OPERATOR_API));
        own.into_iter().for_each(|option| self.option(option));
        if !shared.is_empty() {
            self.text("It takes the options for the operator API.");
        }
        if let Some(more) = command.get_after_long_help().or(command.get_after_help()) {
            self.text(&more.to_string());
        }
    }

    fn usage(&mut self, command: &Command) {
        let usage = command.clone().render_usage().to_string();
        for form in usage.trim_start_matches("Usage:").lines() {
            // `\:` allows a line break.
            self.0 += &format!(".PP\n\\fB{}\\fR\n", escaped(form.trim()).replace('|', "|\\:"));
        }
    }

    fn option(&mut self, option: &Arg) {
        if option.is_hide_set() {
            return;
        }
        let short = option.get_short().filter(|_| option.get_long().is_some());
        let name = short.map_or_else(|| option.to_string(), |short| format!("-{short}, {option}"));
        let help = option.get_long_help().or(option.get_help()).map(ToString::to_string).unwrap_or_default();
        let mut meaning = help.split_whitespace().collect::<Vec<_>>().join(" ");
        if option.get_action().takes_values() {
            let defaults = option.get_default_values().iter().filter(|_| !option.is_hide_default_value_set());
            let defaults: Vec<String> = defaults.map(|value| value.to_string_lossy().into_owned()).collect();
            let possible = option.get_possible_values().into_iter().filter(|value| !value.is_hide_set());
            let possible: Vec<String> = possible.map(|value| value.get_name().to_owned()).collect();
            for (label, values) in [("default", defaults), ("possible values", possible)] {
                if !values.is_empty() {
                    meaning += &format!(" [{label}: {}]", values.join(", "));
                }
            }
        }
        self.item(&name, meaning.trim());
    }

    fn heading(&mut self, level: &str, title: &str) {
        self.0 += &format!(".{level} \"{}\"\n", escaped(title));
    }

    fn item(&mut self, name: &str, meaning: &str) {
        self.0 += &format!(".TP\n\\fB{}\\fR\n\\&{}\n", escaped(name), escaped(meaning));
    }

    /// Adds paragraphs. A line that is indented is an example, and keeps its layout.
    fn text(&mut self, text: &str) {
        for paragraph in text.split("\n\n") {
            let lines: Vec<&str> = paragraph.lines().collect();
            for lines in lines.chunk_by(|one, next| one.starts_with(' ') == next.starts_with(' ')) {
                // `\&` keeps a leading full stop from beginning a request.
                let block: Vec<String> = lines.iter().map(|line| format!("\\&{}\n", escaped(line))).collect();
                let (begin, end) = if lines[0].starts_with(' ') { (".nf\n", ".fi\n") } else { ("", "") };
                self.0 += &format!(".PP\n{begin}{}{end}", block.concat());
            }
        }
    }
}

/// Escapes what roff would obey, or would typeset so that it can't be pasted into a shell.
fn escaped(text: &str) -> String {
    let each = text.chars().map(|character| match character {
        '\\' => "\\e".to_owned(),
        '-' => "\\-".to_owned(),
        '\'' => "\\(aq".to_owned(),
        '"' => "\\(dq".to_owned(),
        '`' => "\\(ga".to_owned(),
        '^' => "\\(ha".to_owned(),
        '~' => "\\(ti".to_owned(),
        _ if character.is_ascii() => character.to_string(),
        _ => format!("\\[u{:04X}]", u32::from(character)),
    });
    each.collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_page_has_every_command_and_option() {
        let mut program = crate::cli::definition();
        let page = page(program.clone());
        program.build();
        for command in &with_descendants(&program)[1..] {
            let heading = format!(".SS \"{}\"\n", escaped(command.get_bin_name().unwrap()));
            assert_eq!(page.matches(&heading).count(), 1, "{heading}");
            for long in command.get_arguments().filter(|option| !option.is_hide_set()).filter_map(Arg::get_long) {
                assert!(page.contains(&escaped(&format!("--{long}"))), "--{long} of {heading}");
            }
        }
    }

    #[test]
    fn help_text_stays_text() {
        let mut page = Page(String::new());
        page.text(".env isn't read\n  a \\n →");
        assert_eq!(page.0, ".PP\n\\&.env isn\\(aqt read\n.PP\n.nf\n\\&  a \\en \\[u2192]\n.fi\n");
    }
}
