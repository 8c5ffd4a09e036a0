//! Settings for the unit tests of forwards.

use hookgate_config::{ForwardSettings, Mode, Settings};

pub(super) const UNSIGNED: &str = "sign = 'none'";

/// The settings of a forward from a Telegram source, with the TOML in `more`.
pub(super) fn settings(to: &str, more: &str) -> ForwardSettings {
    let source = "[source.chat]\nprovider = 'telegram'\nsecrets = ['theirs']";
    let text =
        format!("{source}\n[[forward]]\nname = 'billing'\nfrom = 'chat'\nto = '{to}'\n{more}");
    Settings::from_toml(&text, &Default::default(), Mode::Dev)
        .expect("good settings")
        .forwards
        .remove(0)
}
