//! `--help`: shows the commands grouped by purpose, examples, and the exit codes.

use hookgate_operations::terminal::Exit;

/// The group without names gets every command that no other group names.
const GROUPS: [(&str, &[&str]); 5] = [
    ("Get started", &["dev", "init", "send", "transform", "listen"]),
    (
        "Run and configure",
        &["serve", "check", "health", "reload", "config", "migrate", "backup", "restore", "rewrap", "token", "mcp"],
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
                                               explain why a request was refused
  hookgate replay ID --handler billing         run one handler of one delivery again
  hookgate replay --source stripe --state dead --since 1h --plan
                                               preview a bulk replay
  hookgate repair stripe --since 1d --plan     list the events that never arrived
  hookgate probe orders.toml                   send a request twice, and count the orders
";

/// The title of each group, with the names of its commands.
pub(super) fn groups(command: &clap::Command) -> [(&'static str, Vec<String>); GROUPS.len()] {
    GROUPS.map(|(title, names)| {
        let all = command.get_subcommands().map(clap::Command::get_name);
        let others = all.filter(|name| names.is_empty() && !GROUPS.iter().any(|(_, names)| names.contains(name)));
        (title, others.chain(names.iter().copied()).map(str::to_owned).collect())
    })
}

/// Groups the subcommands in the help text, which clap cannot do by itself.
pub(super) fn grouped(command: clap::Command) -> clap::Command {
    let mut groups = String::new();
    for (title, names) in self::groups(&command) {
        groups += &format!("{title}:\n");
        for name in &names {
            let about = command.find_subcommand(name).and_then(clap::Command::get_about);
            groups += &format!("  {name:<11} {}\n", about.map(ToString::to_string).unwrap_or_default());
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
    use crate::cli::definition;

    #[test]
    fn every_command_is_in_exactly_one_group() {
        let help = definition().render_long_help().to_string();
        let groups = help.split("Options:").next().unwrap().lines().filter(|line| line.starts_with("  "));
        let mut grouped: Vec<&str> = groups.filter_map(|line| line.split_whitespace().next()).collect();
        let command = definition();
        let mut there: Vec<&str> = command.get_subcommands().map(clap::Command::get_name).collect();
        grouped.sort_unstable();
        there.sort_unstable();
        assert_eq!(grouped, there);
    }

    #[test]
    fn the_help_shows_groups_examples_and_exit_codes() {
        let help = definition().render_long_help().to_string();
        for part in ["Usage: hookgate", "Get started:", "Run a gateway", "--config", "Examples:", "Exit codes:"] {
            assert!(help.contains(part), "{part} is missing in:\n{help}");
        }
        for line in help.lines() {
            assert!(line.chars().count() <= 100, "too wide for a terminal: {line}");
        }
    }

    #[test]
    fn the_definition_of_the_command_line_holds_together() {
        definition().debug_assert();
    }
}
