//! Recognizes failures in which the system lacks something that a Postgres program needs, and says what to install.

use std::io;
use std::path::Path;

/// How the loaders of glibc, musl and macOS report a missing library.
const MISSING_LIBRARY: &[&str] = &[
    "error while loading shared libraries",
    "Error loading shared library",
    "Library not loaded",
];

/// How they report a library whose version doesn't match the program.
const INCOMPATIBLE_LIBRARY: &[&str] = &[
    "not found (required by",
    "symbol lookup error",
    "Error relocating",
    "Symbol not found",
];

/// The libraries that the downloaded Linux programs link to, and their Debian packages. libxml2 has its own advice.
const DEBIAN_PACKAGES: &[(&str, &str)] = &[
    ("libssl.so.3", "libssl3"),
    ("libcrypto.so.3", "libssl3"),
    ("libgssapi_krb5.so.2", "libgssapi-krb5-2"),
    ("liblz4.so.1", "liblz4-1"),
    ("libzstd.so.1", "libzstd1"),
    ("libz.so.1", "zlib1g"),
];

const NOT_EXECUTED: &str = "it can't be executed";

/// Explains why the operating system did not execute `program`.
pub(super) fn spawn_failure(program: &Path, error: &io::Error) -> String {
    let cause = match error.kind() {
        io::ErrorKind::NotFound if program.is_file() => {
            ". The file exists, so its loader or interpreter is missing. Install a Postgres built for this system"
        }
        io::ErrorKind::PermissionDenied => {
            ". The user that runs Postgres needs execute permission on the file and the folders above it, \
             on a file system that is not mounted `noexec`"
        }
        _ => "",
    };
    format!("{NOT_EXECUTED}: {error}{cause}")
}

/// Whether this output means that the program never started.
pub(super) fn is_load_failure(output: &str) -> bool {
    output.starts_with(NOT_EXECUTED)
        || contains_any(output, MISSING_LIBRARY)
        || contains_any(output, INCOMPATIBLE_LIBRARY)
}

/// Returns a failed program's output, followed by what to install if the output shows that something is missing.
pub(super) fn with_advice(output: &str) -> String {
    match advice(output) {
        Some(advice) => format!("{output}. {advice}"),
        None => output.to_owned(),
    }
}

fn advice(output: &str) -> Option<String> {
    if let Some(line) = output
        .lines()
        .find(|line| contains_any(line, MISSING_LIBRARY))
    {
        return Some(match install_command(line) {
            Some(command) => format!("Install that library ({command})"),
            None => "Install the package that provides that library".to_owned(),
        });
    }
    if contains_any(output, INCOMPATIBLE_LIBRARY) {
        return Some(
            "It was built for other versions of the system's libraries. Install the system's own Postgres".to_owned(),
        );
    }
    // The downloaded server has no time zone data of its own.
    if output.contains(r#"invalid value for parameter "TimeZone": "UTC""#) {
        return Some("Install the time zone database (the package `tzdata`)".to_owned());
    }
    None
}

/// Says how to install the library that a line of the loader's output names.
fn install_command(line: &str) -> Option<String> {
    for homebrew in [
        "Library not loaded: /opt/homebrew/opt/",
        "Library not loaded: /usr/local/opt/",
    ] {
        if let Some((_, path)) = line.split_once(homebrew) {
            let (formula, _) = path.split_once('/')?;
            return Some(format!("`brew install {formula}`"));
        }
    }
    if line.contains("libxml2.so.2") {
        let commands = "Debian, and Ubuntu up to 25.04: `apt-get install libxml2`; Arch: `pacman -S libxml2-legacy`; \
                        Ubuntu 25.10 and later don't have it, so use `apt-get install postgresql` there";
        return Some(commands.to_owned());
    }
    let (_, package) = DEBIAN_PACKAGES
        .iter()
        .find(|(library, _)| line.contains(library))?;
    Some(format!("Debian and Ubuntu: `apt-get install {package}`"))
}

fn contains_any(output: &str, phrases: &[&str]) -> bool {
    phrases.iter().any(|phrase| output.contains(phrase))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn dynamic_loader_errors_get_installation_advice() {
        let cases = [
            (
                "postgres: error while loading shared libraries: libxml2.so.2: cannot open",
                "libxml2-legacy",
            ),
            (
                "initdb: error while loading shared libraries: libssl.so.3: cannot open",
                "`apt-get install libssl3`",
            ),
            (
                "Error loading shared library libicuuc.so.74: No such file",
                "the package that provides",
            ),
            (
                "dyld[7]: Library not loaded: /opt/homebrew/opt/openssl@3/lib/libssl.3.dylib",
                "`brew install openssl@3`",
            ),
            (
                "dyld[7]: Library not loaded: /usr/local/opt/lz4/lib/liblz4.1.dylib",
                "`brew install lz4`",
            ),
            (
                "/lib64/libc.so.6: version `GLIBC_2.34' not found (required by postgres)",
                "the system's own Postgres",
            ),
        ];
        for (output, expected) in cases {
            let message = with_advice(output);
            assert!(
                message.starts_with(output) && message.contains(expected),
                "{message}"
            );
            assert!(is_load_failure(output), "{output}");
        }
    }

    #[test]
    fn missing_time_zone_data_gets_advice() {
        assert!(with_advice(r#"invalid value for parameter "TimeZone": "UTC""#).contains("tzdata"));
    }

    #[test]
    fn other_output_is_unchanged() {
        let output = "initdb: error: No space left on device";
        assert_eq!(with_advice(output), output);
        assert!(!is_load_failure(output));
    }
}
