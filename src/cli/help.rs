//! `--help` shows the everyday commands on one screen. `help --all` shows every command, examples and the exit codes.

use std::ffi::OsString;

use hookgate_client::Exit;

/// With the shell's next prompt, this fits 24 lines of 80 columns.
const EVERYDAY: &str = "\
Receives webhooks, stores them, and delivers them to your application.

{usage-heading} {usage}

Receive:
  init        Add a provider to hookgate.toml     init stripe
  dev         Run locally, and reload on save     dev, or dev --demo for a tour
  send        Post a signed sample event          send stripe invoice.paid
  serve       Run in production                   serve --env-file .env
Handle, with a [[forward]] in hookgate.toml:
  check       Validate the configuration
  transform   Test a forward's script             transform app invoice.paid
Find:
  status      Show what needs attention
  failures    Show what failed, and why           failures --since 1h
  deliveries  List and show what was received     deliveries show evt_1
  search      Find an event by its id or key      search evt_1
Replay:
  replay      Replay one or more events           replay evt_1

hookgate help COMMAND   A command's options
hookgate help --all     Every command, global options, examples and exit codes";

/// The group without names gets every command that no other group names.
const GROUPS: [(&str, &[&str]); 5] = [
    (
        "Get started",
        &["dev", "init", "send", "transform", "listen"],
    ),
    (
        "Run and configure",
        &[
            "serve", "check", "health", "reload", "config", "migrate", "backup", "restore",
            "rewrap", "token", "mcp",
        ],
    ),
    ("Inspect and operate", &[]),
    ("Test an API and its clients", &["probe", "mock", "openapi"]),
    ("Set up your shell", &["completions", "man"]),
];

pub(super) const EXAMPLES: &str = "\
Examples:
  hookgate dev --demo                          watch webhooks being verified, retried and recovered
  hookgate init stripe                         configure a source
  hookgate dev                                 run it
  hookgate send stripe invoice.paid            post a signed sample to it
  hookgate status                              show problems that need attention
  hookgate failures --since 1h                 which events failed, and why
  hookgate search evt_1                        find an event by its id, key or tenant
  hookgate explain --source stripe --request captured.http
                                               explain why a request was rejected
  hookgate replay ID --handler billing         run one handler of one delivery again
  hookgate replay --source stripe --state dead --since 1h --plan
                                               preview a bulk replay
  hookgate repair stripe --since 1d --plan     list the events that never arrived
  hookgate probe orders.toml                   send a request twice, and count the orders
";

/// The title of each group, with the names of its commands.
pub(super) fn groups(command: &clap::Command) -> [(&'static str, Vec<String>); GROUPS.len()] {
    GROUPS.map(|(title, names)| {
        let all = command
            .get_subcommands()
            .filter(|it| !it.is_hide_set())
            .map(clap::Command::get_name);
        let others = all.filter(|name| {
            names.is_empty() && !GROUPS.iter().any(|(_, names)| names.contains(name))
        });
        (
            title,
            others
                .chain(names.iter().copied())
                .map(str::to_owned)
                .collect(),
        )
    })
}

/// Gives the program the help that this command line asks for. clap's own `help` takes no options, so a line that only
/// asks for help is shortened to `--help`.
pub(super) fn as_asked(command: clap::Command, args: &mut Vec<OsString>) -> clap::Command {
    let words = args.get(1..).unwrap_or_default();
    let is_help = |word: &OsString| word == "help" || word == "--help" || word == "-h";
    let wants_all = words.iter().any(|word| word == "--all");
    if words.iter().any(is_help) && words.iter().all(|word| is_help(word) || word == "--all") {
        args.truncate(1);
        args.push("--help".into());
    }
    if wants_all {
        grouped(command)
    } else {
        command.help_template(EVERYDAY)
    }
}

/// Groups the subcommands in the help text, which clap cannot do by itself.
fn grouped(command: clap::Command) -> clap::Command {
    let mut groups = String::new();
    for (title, names) in self::groups(&command) {
        groups += &format!("{title}:\n");
        for name in &names {
            let about = command
                .find_subcommand(name)
                .and_then(clap::Command::get_about);
            groups += &format!(
                "  {name:<11} {}\n",
                about.map(ToString::to_string).unwrap_or_default()
            );
        }
        groups.push('\n');
    }
    command
        .help_template(format!(
            "{{about}}\n\n{{usage-heading}} {{usage}}\n\n{groups}Options:
{{options}}{{after-help}}"
        ))
        .after_help(format!("{EXAMPLES}\n{}", Exit::table()))
}

#[cfg(test)]
mod tests {
    use crate::cli::{definition, parse};

    fn printed(line: &str) -> String {
        parse("0.1.0", line.split(' ').map(Into::into))
            .unwrap_err()
            .to_string()
    }

    #[test]
    fn top_level_help_fits_one_screen_and_its_examples_parse() {
        let help = printed("hookgate --help");
        assert!(
            help.lines().count() < 24 && help.lines().all(|line| line.len() < 80),
            "{help}"
        );
        for line in help.lines().filter(|line| line.starts_with("  ")) {
            let example = line
                .get(50..)
                .unwrap_or(&line[..14])
                .split(',')
                .next()
                .unwrap();
            let words = ["hookgate"].into_iter().chain(example.split_whitespace());
            assert!(parse("0.1.0", words.map(Into::into)).is_ok(), "{example}");
        }
        assert_eq!(printed("hookgate"), help);
        assert!(printed("hookgate help send").contains("--tamper"));
    }

    #[test]
    fn every_command_is_in_exactly_one_group() {
        let help = printed("hookgate help --all");
        let groups = help
            .split("Options:")
            .next()
            .unwrap()
            .lines()
            .filter(|line| line.starts_with("  "));
        let mut grouped: Vec<&str> = groups
            .filter_map(|line| line.split_whitespace().next())
            .collect();
        let command = definition();
        let mut there: Vec<&str> = command
            .get_subcommands()
            .filter(|it| !it.is_hide_set())
            .map(clap::Command::get_name)
            .collect();
        grouped.sort_unstable();
        there.sort_unstable();
        assert_eq!(grouped, there);
    }

    #[test]
    fn the_help_shows_groups_examples_and_exit_codes() {
        let help = printed("hookgate --help --all");
        for part in [
            "Usage: hookgate",
            "Get started:",
            "Run a gateway",
            "--config",
            "Examples:",
            "Exit codes:",
        ] {
            assert!(help.contains(part), "{part} is missing in:\n{help}");
        }
        for line in help.lines() {
            assert!(
                line.chars().count() <= 100,
                "too wide for a terminal: {line}"
            );
        }
    }

    #[test]
    fn clap_definition_passes_its_debug_assertions() {
        definition().debug_assert();
    }
}
