//! Runs a program on this machine for each event.
//!
//! Guarantees:
//!
//! - No shell reads anything of an event. The body is on standard input, and the facts are in variables.
//! - The program gets none of the gateway's variables but `PATH` and `HOME`.
//! - An event is done when the program has exited with status 0.
//! - After any other end, nothing is left of its process group, even if the gateway is killed.

mod orphans;
mod output;
mod process;
pub(super) mod run;
mod variables;
