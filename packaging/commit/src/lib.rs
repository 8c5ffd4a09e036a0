//! Names the commit from which the `hookgate` program is built.
//!
//! This is a macro because a build script would make Cargo recompile its whole package after each commit. The macro's
//! expansion depends on git's files, so Cargo recompiles only the target that calls it.
//!
//! ```toml
//! [dependencies]
//! hookgate-commit = { git = "https://github.com/hookgate/hookgate" }
//! ```

mod find;

use std::path::PathBuf;

use proc_macro::TokenStream;

/// Expands to the calling package's version and commit, such as `"0.1.0 (6d78c1e9a0b4)"`. If the commit is unknown, it
/// expands to the version alone. The environment variable `HOOKGATE_COMMIT` overrides the commit.
#[proc_macro]
pub fn version(_: TokenStream) -> TokenStream {
    let variable = |name| std::env::var(name).unwrap_or_default();
    let found = find::commit(
        &PathBuf::from(variable("CARGO_MANIFEST_DIR")),
        &variable("HOOKGATE_COMMIT"),
    );
    let mut version = variable("CARGO_PKG_VERSION");
    if let Some(commit) = found.commit {
        version = format!("{version} ({commit})");
    }
    // The compiler tells Cargo which variables and files these constants name. They are unused, so the program does not
    // contain them.
    let files = found.watched.iter().filter_map(|file| file.to_str());
    let watched: Vec<String> = files
        .map(|file| format!("const _: &[u8] = include_bytes!({file:?});"))
        .collect();
    let watched = watched.concat();
    let code = format!(
        "{{ const _: Option<&str> = option_env!(\"HOOKGATE_COMMIT\"); {watched} {version:?} }}"
    );
    code.parse().unwrap_or_default()
}
