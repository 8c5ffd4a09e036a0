//! Handles an ambiguous command line. `replay` and `repair` take an id or a source name, and also have subcommands, so
//! the next word may be either. This module builds the arguments for both interpretations.

use std::ffi::OsString;

const AMBIGUOUS: [&str; 2] = ["replay", "repair"];

/// Two ways to write a command line so that clap reads it in one way only.
pub(super) struct Interpretations {
    pub(super) as_subcommand: Vec<OsString>,
    pub(super) as_name: Vec<OsString>,
}

/// Returns `None` unless the command's first word, apart from options, is the name of one of its subcommands.
pub(super) fn interpretations(
    program: &clap::Command,
    args: &[OsString],
) -> Option<Interpretations> {
    let command_at = next_word(&[program], args, 1)?;
    let command = program
        .find_subcommand(&args[command_at])
        .filter(|it| AMBIGUOUS.contains(&it.get_name()))?;
    let word_at = next_word(&[program, command], args, command_at + 1)?;
    command.find_subcommand(&args[word_at])?;
    // After any option, clap would no longer look for a subcommand.
    let mut as_subcommand = args.to_vec();
    as_subcommand[command_at + 1..=word_at].rotate_right(1);
    let mut as_name = args.to_vec();
    let word = as_name.remove(word_at);
    as_name.extend(["--".into(), word]);
    Some(Interpretations {
        as_subcommand,
        as_name,
    })
}

/// The index of the first word from `at` on that is neither an option of these commands nor an option's value.
fn next_word(commands: &[&clap::Command], args: &[OsString], mut at: usize) -> Option<usize> {
    loop {
        let Some(option) = args.get(at)?.to_str()?.strip_prefix("--") else {
            return Some(at);
        };
        let name = option.split('=').next()?;
        let is_named = |it: &&clap::Arg| {
            it.get_long() == Some(name)
                || it.get_all_aliases().is_some_and(|all| all.contains(&name))
        };
        let known = commands
            .iter()
            .flat_map(|command| command.get_arguments())
            .find(is_named)?;
        at += if known.get_action().takes_values() && name == option {
            2
        } else {
            1
        };
    }
}
