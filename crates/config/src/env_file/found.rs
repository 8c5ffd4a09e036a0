//! The `.env` that a command finds by itself.
//!
//! Promise: it changes nothing for a command that works without it. The file may be an application's, or be meant for
//! production. So it only supplies a variable that the user asks for by name, as with `{ env = "NAME" }`, and that the
//! environment lacks. Its variables travel under keys that no other reader of the environment looks at.

use std::path::{Path, PathBuf};

use super::{Env, UNREADABLE, add, names, variable};
use crate::ConfigError;

/// The start of those keys. By itself, it is the key of the file's path.
const FOUND: &str = "=found ";

/// Makes the file's variables available to [`named`], in place of any that were read before. The file need not exist.
pub fn read(env: &mut Env, file: &Path) {
    env.retain(|key, _| !key.trim_start_matches(UNREADABLE).starts_with(&FOUND[1..]));
    // Some password managers make `.env` a pipe, which would block. For Python, it can be a folder.
    let bytes = if file.is_file() {
        std::fs::read(file).unwrap_or_default()
    } else {
        Vec::new()
    };
    let path = file.display().to_string();
    let mut all = env.clone();
    add(&mut all, &path, &bytes);
    for name in names(&bytes) {
        env.extend(match variable(&all, &name) {
            Ok(value) => value.map(|value| (format!("{FOUND}{name}"), value.to_owned())),
            Err(error) => Some((format!("{UNREADABLE}{FOUND}{name}"), error.to_string())),
        });
    }
    env.insert(FOUND.to_owned(), path);
}

/// The file that [`read`] was given.
pub fn path(env: &Env) -> Option<PathBuf> {
    env.get(FOUND).map(PathBuf::from)
}

/// The names and values in the file.
pub fn variables(env: &Env) -> impl Iterator<Item = (&str, &str)> {
    let all = env
        .iter()
        .filter_map(|(key, value)| Some((key.strip_prefix(FOUND)?, value.as_str())));
    all.filter(|(name, _)| !name.is_empty())
}

/// Like [`variable`], for a variable that the user has named.
pub fn named<'e>(env: &'e Env, name: &str) -> Result<Option<&'e str>, ConfigError> {
    match variable(env, name)? {
        None if !name.is_empty() => variable(env, &format!("{FOUND}{name}")),
        value => Ok(value),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn env_file_supplies_only_referenced_unset_variables_and_resets_on_reload() {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, "SET=file\nMISSING=file\nODD=$(date)\n").unwrap();
        let mut env = Env::from([("SET".to_owned(), "real".to_owned())]);
        read(&mut env, file.path());
        assert_eq!(
            ["SET", "MISSING", ""].map(|name| named(&env, name).unwrap()),
            [Some("real"), Some("file"), None]
        );
        assert!(
            named(&env, "ODD")
                .unwrap_err()
                .to_string()
                .contains(":3: the value of ODD")
        );
        assert_eq!(
            ["MISSING", "ODD"].map(|name| variable(&env, name).unwrap()),
            [None, None]
        );
        std::fs::write(&file, "").unwrap();
        read(&mut env, file.path());
        assert_eq!(
            ["MISSING", "ODD"].map(|name| named(&env, name).unwrap()),
            [None, None]
        );
    }
}
