//! Lets operators see what a forward with a script has sent, although only the original request is stored.
//!
//! An attempt records the script's definition and a digest of its output. The script can then be run again, and the
//! digest shows whether the output is the same. Neither value depends on a secret.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use hookgate_config::{ForwardSettings, Reference, ScriptEnv, ScriptSource};
use hookgate_store::sql::config::scripts::ScriptRow;
use hookgate_store::sql::effects::derived_keys::derived;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::{Limits, Output, Script, ScriptError};

/// All that is needed to run a script again. It is stored as JSON, so members may be added, but never changed.
#[derive(Clone, Serialize, Deserialize)]
pub struct Definition {
    pub name: String,
    text: String,
    time: Duration,
    memory: usize,
    output: usize,
    /// A secret has no value here.
    env: BTreeMap<String, Option<String>>,
    /// The names of the headers that the forward adds.
    #[serde(default)]
    pub forward_headers: Vec<String>,
}

impl Definition {
    /// The row for a forward's script, if it has one.
    pub fn row(
        forward: &ForwardSettings,
        forward_headers: Vec<String>,
    ) -> serde_json::Result<Option<Arc<ScriptRow>>> {
        let Some(ScriptSource { name, text }) = forward.transform.clone() else {
            return Ok(None);
        };
        let Limits {
            time,
            memory,
            output,
        } = Limits::from(&forward.transform_limits);
        let env = forward
            .transform_env
            .entries()
            .map(|(name, value, reference)| {
                (
                    name.to_owned(),
                    (*reference == Reference::Literal).then(|| value.to_owned()),
                )
            });

        let definition = Self {
            name,
            text,
            time,
            memory,
            output,
            env: env.collect(),
            forward_headers,
        };
        Ok(Some(Arc::new(ScriptRow::new(serde_json::to_string(
            &definition,
        )?))))
    }

    /// Blocks like [`Script::compile`].
    pub fn compile(&self) -> Result<Script, ScriptError> {
        let Self {
            name,
            text,
            time,
            memory,
            output,
            ..
        } = self.clone();
        Script::compile(
            &ScriptSource { name, text },
            Limits {
                time,
                memory,
                output,
            },
        )
    }

    /// The script's second argument, with `***` for each secret. So no result can show one, however it is encoded.
    pub fn env(&self) -> ScriptEnv {
        let shown = |value: &Option<String>| value.as_deref().unwrap_or("***").to_owned();
        self.env
            .iter()
            .map(|(name, value)| (name.clone(), shown(value), Reference::Literal))
            .collect()
    }

    /// The names of the secrets in `transform_env`.
    pub fn secrets(&self) -> Vec<&str> {
        self.env
            .iter()
            .filter(|(_, value)| value.is_none())
            .map(|(name, _)| name.as_str())
            .collect()
    }
}

/// A digest of a script's result, with the secrets of `env` hidden. A run with [`Definition::env`] has the same one if
/// the script only copies its secrets.
pub fn digest(output: &Output, env: &ScriptEnv) -> Uuid {
    // Digests are stored, so what they cover stays the same.
    let Output {
        body,
        content_type,
        headers,
        method,
        path,
        query,
        key,
        subject,
        args,
        variables,
        spellings: _,
        is_null: _,
    } = output;

    let mut all = Vec::with_capacity(body.as_ref().map_or(0, |body| body.len()) + 256);
    // Lengths would change when a secret is hidden, so each part follows a mark.
    let mut add = |mark: u8, part: Option<&[u8]>| {
        if let Some(part) = part {
            all.extend([0, mark]);
            all.extend_from_slice(part);
        }
    };
    add(
        b'm',
        method.as_ref().map(|method| method.as_str().as_bytes()),
    );
    for (mark, text) in [(b'p', path), (b'q', query), (b'k', key), (b's', subject)] {
        add(mark, text.as_deref().map(str::as_bytes));
    }
    add(b'A', args.as_ref().map(|_| &b""[..]));
    for arg in args.iter().flatten() {
        add(b'a', Some(arg.as_bytes()));
    }

    for (name, value) in headers {
        add(b'h', Some(name.as_str().as_bytes()));
        add(b'v', value.as_ref().map(|value| value.as_bytes()));
    }
    for (name, text) in variables {
        add(b'h', Some(name.as_bytes()));
        add(b'v', Some(text.as_bytes()));
    }
    add(b't', content_type.as_ref().map(|value| value.as_bytes()));
    add(b'b', body.as_deref());
    derived(
        "hookgate sent 1",
        &[env.hide(&String::from_utf8_lossy(&all)).as_bytes()],
    )
}
