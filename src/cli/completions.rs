//! `completions`: prints a script that lets a shell complete commands and options.

use clap_complete::Shell;
use hookgate_client::{Exit, Failure, Invocation};

#[derive(Debug, clap::Args)]
#[command(after_help = "\
Load the script in the shell's startup file:
  bash        eval \"$(hookgate completions bash)\"
  zsh         source <(hookgate completions zsh)    # after compinit
  fish        hookgate completions fish | source
  elvish      eval (hookgate completions elvish | slurp)
  powershell  hookgate completions powershell | Out-String | Invoke-Expression")]
pub(super) struct Args {
    /// The shell that will run the script
    shell: Shell,
}

pub(super) fn run(invocation: &Invocation, args: &Args) -> Result<Exit, Failure> {
    // The generator panics if it can't write, so it writes to memory.
    let mut script = Vec::new();
    clap_complete::generate(
        args.shell,
        &mut super::definition(),
        "hookgate",
        &mut script,
    );
    let written = invocation.screen.bytes(&script);
    written
        .map(|()| Exit::Done)
        .map_err(|error| Failure::no(format!("the script can't be written: {error}")))
}
