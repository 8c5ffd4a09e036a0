//! Finds the requests that the dashboard's scripts make, by reading their source.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

/// Files that read through a function of their own, each with the text that precedes the paths.
const INDIRECT_READS: [(&str, &str); 6] = [
    ("causes.js", "path: "),
    ("usage.js", "path: "),
    ("pages/handler.js", "items("),
    ("pages/handlers.js", "Promise.all(["),
    ("pages/overview.js", "items("),
    ("pages/replays.js", "read("),
];

#[derive(Debug)]
pub(super) struct Call {
    /// The script's path within `dashboard/`.
    pub(super) file: String,
    pub(super) method: &'static str,
    /// The URL's path. A segment with `${…}` is known only at run time.
    pub(super) path: String,
}

fn dashboard() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("dashboard")
}

/// A script without its comment lines.
pub(super) fn code(file: &str) -> String {
    let text = fs::read_to_string(dashboard().join(file)).expect(file);
    let is_code = |line: &&str| {
        let line = line.trim_start();
        !line.starts_with("//") && !line.starts_with("/*") && !line.starts_with('*')
    };
    text.lines().filter(is_code).collect::<Vec<_>>().join("\n")
}

/// The paths of all scripts within `dashboard/`.
pub(super) fn scripts() -> BTreeSet<String> {
    let mut scripts = BTreeSet::new();
    let mut folders = vec![dashboard()];
    while let Some(folder) = folders.pop() {
        for entry in fs::read_dir(folder).unwrap() {
            let path = entry.unwrap().path();
            if path.is_dir() {
                folders.push(path);
            } else if path.extension().is_some_and(|extension| extension == "js") {
                let relative = path.strip_prefix(dashboard()).unwrap();
                scripts.insert(relative.to_str().unwrap().to_owned());
            }
        }
    }
    scripts
}

/// The rest of the code after each `marker` that does not continue a name, as `get(` does in `form.get(`.
pub(super) fn after<'c>(code: &'c str, marker: &str) -> Vec<&'c str> {
    let continues_name = |before: char| before.is_alphanumeric() || before == '.';
    code.match_indices(marker)
        .filter(|(start, _)| !code[..*start].ends_with(continues_name))
        .map(|(start, _)| code[start + marker.len()..].trim_start())
        .collect()
}

/// The strings with which the code begins: `a` and `b` for `'a', 'b', more`.
pub(super) fn leading_strings(mut code: &str) -> Vec<&str> {
    let mut strings = Vec::new();
    while let Some(quote @ ('\'' | '`')) = code.chars().next() {
        let (string, rest) = code[1..].split_once(quote).unwrap();
        strings.push(string);
        code = rest.trim_start_matches([',', ' ', '\n']);
    }
    strings
}

/// All requests of one script. Panics at a call whose path it can't read, so that no call goes unchecked.
pub(super) fn calls_in(file: &str) -> Vec<Call> {
    let code = code(file);
    let indirect_read = INDIRECT_READS.iter().find(|(name, _)| *name == file);
    let passes_paths_on = indirect_read.is_some() || ["api.js", "act.js"].contains(&file);

    // What precedes a path, the request's method, and what the dashboard puts before the path.
    let mut markers = vec![
        ("get(", "GET", "/api/v1/"),
        ("post(", "POST", "/api/v1/"),
        ("fetch(", "GET", "/"),
        ("send('GET',", "GET", "/"),
        ("send('POST',", "POST", "/"),
        ("send('PUT',", "PUT", "/"),
        ("send('PATCH',", "PATCH", "/"),
        ("send('DELETE',", "DELETE", "/"),
    ];
    if let Some(&(_, marker)) = indirect_read {
        markers.push((marker, "GET", "/api/v1/"));
    }
    let buttons = after(&code, "act(").len();
    if buttons > 0 && file != "act.js" {
        let paths = after(&code, "path: ").len();
        assert_eq!(buttons, paths, "{file}: each `act` needs its own `path: `");
        markers.push(("path: ", "POST", "/api/v1/"));
    }

    let mut calls = Vec::new();
    let mut add = |method, path| {
        let file = file.to_owned();
        calls.push(Call { file, method, path });
    };
    for (marker, method, prefix) in markers {
        for arguments in after(&code, marker) {
            let is_passed_on =
                arguments.starts_with("path,") || arguments.starts_with("`api/v1/${path}");
            if passes_paths_on && is_passed_on {
                continue;
            }

            let paths = leading_strings(arguments);
            let line = arguments.lines().next().unwrap_or_default();
            assert!(
                !paths.is_empty(),
                "{file}: write the path as a string in `{marker}{line}`"
            );
            for path in paths {
                add(method, format!("{prefix}{path}"));
            }
        }
    }

    // Links, such as the download of a body.
    for value in [after(&code, "href: "), after(&code, "new URL(")].concat() {
        for path in leading_strings(value) {
            if path.starts_with("api/") {
                add("GET", format!("/{path}"));
            }
        }
    }
    calls
}
