//! Settings for the unit tests of forwards.

use crate::config::{Config, Forward, Mode};

pub(super) const UNSIGNED: &str = "sign = 'none'";

/// The settings of a forward from a Telegram source, with the TOML in `more`.
pub(super) fn settings(to: &str, more: &str) -> Forward {
    let source = "[source.chat]\nprovider = 'telegram'\nsecrets = ['theirs']";
    let text = format!("{source}\n[[forward]]\nname = 'billing'\nfrom = 'chat'\nto = '{to}'\n{more}");
    Config::from_toml(&text, &Default::default(), Mode::Dev).expect("good settings").forwards.remove(0)
}
