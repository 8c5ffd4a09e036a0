//! [`Settings`] as programs see it.

use std::collections::BTreeMap;
use std::fmt;

use serde::Serialize;
use serde_json::Value;

use super::{Config, ConfigError, LoadOptions, Mode, Problem};

/// The configuration that a gateway runs on: every option, with all values parsed and all secrets fetched.
/// Serialising it hides the secrets.
///
/// Its fields are private, so that releases can add options. A program sets an option in the file, or with a
/// variable in [`LoadOptions::env`].
///
/// ```no_run
/// use hookgate::config::{LoadOptions, Mode, Settings};
///
/// # async fn run() -> Result<(), Box<dyn std::error::Error>> {
/// let mut options = LoadOptions::of_process(None, Mode::Serve);
/// options.env.insert("HOOKGATE__WORKER__POLL".into(), "2s".into());
/// let running = hookgate::Gateway::builder()
///     .settings(Settings::load(&options)?)
///     .reload_settings_with(move || Settings::load(&options))
///     .start()
///     .await?;
/// # Ok(())
/// # }
/// ```
#[derive(Clone, Serialize)]
#[serde(transparent)]
pub struct Settings(pub(crate) hookgate_config::Settings);

impl Settings {
    /// Loads defaults, file and environment, and fetches every secret. Contradictions between settings are *not*
    /// refused here, so that `hookgate check` can list them all. See [`Settings::refuse_contradictions`].
    pub fn load(options: &LoadOptions) -> Result<Self, ConfigError> {
        hookgate_config::Settings::load(options).map(Self)
    }

    /// Like [`Settings::load`], but parses `text` instead of a file. `{ file = … }` secrets are still read from disk.
    pub fn from_toml(
        text: &str,
        env: &BTreeMap<String, String>,
        mode: Mode,
    ) -> Result<Self, ConfigError> {
        hookgate_config::Settings::from_toml(text, env, mode).map(Self)
    }

    /// Checks for settings that can't work or contradict each other. Returns the problems, most severe first.
    pub fn contradictions(&self) -> Vec<Problem> {
        self.0.contradictions()
    }

    /// Fails if any contradiction is an error. Otherwise returns the warnings and notes, to be shown once.
    pub fn refuse_contradictions(&self) -> Result<Vec<Problem>, ConfigError> {
        self.0.refuse_contradictions()
    }

    /// Formats the configuration as TOML, with the same layout as the file. Unset settings are left out.
    pub fn to_toml(&self) -> String {
        self.0.to_toml()
    }

    /// Formats the configuration as JSON. Unset settings are null.
    pub fn to_json(&self) -> Value {
        self.0.to_json()
    }

    /// A 16-digit hex digest of the settings that determine how webhooks are handled. Listeners, roles, connections and
    /// folders are excluded, because they differ between machines by design. Secret values are excluded, because the
    /// digest is widely visible and could be used to guess a secret.
    pub fn fingerprint(&self) -> String {
        self.0.fingerprint()
    }
}

impl fmt::Debug for Settings {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// Gives every option that `Config` lacks its default. This fails only if hookgate declares an invalid default.
impl TryFrom<Config> for Settings {
    type Error = ConfigError;

    fn try_from(config: Config) -> Result<Self, ConfigError> {
        config.try_into().map(Self)
    }
}
