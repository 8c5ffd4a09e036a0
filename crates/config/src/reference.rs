//! Writes hookgate.default.toml and docs/reference/configuration.md from the declared options. A test keeps both files
//! up to date.

use super::Settings;
use crate::declare::OptionSpec;

const RENEW: &str = "HOOKGATE_RENEW=1 cargo test -p hookgate-config default_file";

const LAYERS: &str = "\
Your configuration file overrides the defaults, and environment variables override the file. The file is
`./hookgate.toml`, unless `--config` or `HOOKGATE_CONFIG` names another. You can also put its text in `HOOKGATE_TOML`.

Every option can be set with a variable named `HOOKGATE__SECTION__KEY`, such as `HOOKGATE__WORKER__POLL=2s`. For a
source, a handler or a token, put its name after the section: `HOOKGATE__SOURCE__STRIPE__TOLERANCE=10m` or
`HOOKGATE__FORWARD__BILLING__ATTEMPTS=20`. To add a handler that is not in the file, set its `FROM`. To add a token,
set its `ROLE`.

An unknown option is an error, both in the file and in the environment. `hookgate check` validates the configuration
and prints the options that you have set, without secrets. Add `--all` to include the defaults.";

/// How the values of each type are written.
const KINDS: [(&str, &str); 9] = [
    (
        "duration",
        r#"A whole number and a unit: `"2500ms"`, `"30s"`, `"15m"`, `"1h"`, `"30d"`."#,
    ),
    (
        "size",
        r#"A whole number and a unit: `"100B"`, `"512kB"`, `"25MB"`, `"1GB"`. A kB is 1024 bytes."#,
    ),
    (
        "rate",
        r#"A whole number per second, minute or hour: `"100/s"`, `"600/m"`, `"1000/h"`."#,
    ),
    (
        "secret",
        r#"`{ env = "VARIABLE" }` or `{ file = "path" }`. Only `hookgate dev` accepts a literal value."#,
    ),
    ("name", "1 to 64 characters from `a-z`, `0-9`, `_` and `-`."),
    (
        "pattern",
        "Text in which `*` matches any characters, including dots.",
    ),
    (
        "address",
        r#"An IP address or `localhost`, and a port: `"127.0.0.1:8080"`."#,
    ),
    (
        "network",
        r#"An IP address or a range: `"192.0.2.1"`, `"10.0.0.0/8"`, `"2001:db8::/32"`."#,
    ),
    (
        "locations",
        "Where a value is in a request: `header:NAME`, `json:/pointer`, `form:FIELD`, `query:NAME`, or\n\
                   several joined, as in `json:/account + json:/id`. In a list, the first with a value is used.",
    ),
];

/// The header of a section, as the documentation names it.
fn header(path: &str, table: &OptionSpec) -> String {
    match (table.is_list, path) {
        (true, _) => format!("[[{path}]]"),
        (false, "source" | "proxy") => format!("[{path}.NAME]"),
        (false, _) => format!("[{path}]"),
    }
}

fn is_table(option: &OptionSpec) -> bool {
    !(option.options)().is_empty()
}

/// Every table with its header, each followed by the tables inside it.
pub(super) fn tables() -> Vec<(String, OptionSpec)> {
    fn add(path: &str, table: OptionSpec, all: &mut Vec<(String, OptionSpec)>) {
        let header = header(path, &table);
        all.push((header.clone(), table));
        for inner in (table.options)().into_iter().filter(is_table) {
            let path = format!("{}.{}", header.trim_matches(['[', ']']), inner.name);
            add(
                &path,
                OptionSpec {
                    reload: inner.reload || table.reload,
                    ..inner
                },
                all,
            );
        }
    }
    let mut all = Vec::new();
    Settings::declared()
        .into_iter()
        .for_each(|section| add(section.name, section, &mut all));
    all
}

/// The options of `[handler_defaults]` that this table has too.
fn of_handlers(table: &OptionSpec) -> Vec<&'static str> {
    let defaults = Settings::declared()
        .into_iter()
        .filter(|section| section.name == "handler_defaults");
    let options = defaults.flat_map(|section| (section.options)());
    options
        .map(|option| option.name)
        .filter(|_| matches!(table.name, "forward" | "pull"))
        .collect()
}

/// Joins lines. `stringify!` too breaks a long value into lines.
fn one_line(text: &str) -> String {
    text.split_whitespace().collect::<Vec<_>>().join(" ")
}

/// The text of docs/reference/configuration.md.
pub fn page() -> String {
    let mut page = format!(
        "# Configuration\n\n<!-- Generated from crates/config/src/. To renew: {RENEW} -->\n\n{LAYERS}\n\n"
    );
    page += "The *reload* column shows whether `hookgate reload` can apply a change to an option. Any other change requires\n\
             a restart, and makes the reload fail.\n\n| type | how it is written |\n| --- | --- |\n";
    page.extend(KINDS.map(|(kind, text)| format!("| {kind} | {} |\n", one_line(text))));
    for (header, table) in tables() {
        let doc: Vec<&str> = table.doc.iter().map(|line| line.trim()).collect();
        page += &format!("\n## `{header}`\n\n{}\n\n", doc.join("\n"));
        let options = (table.options)();
        if matches!(table.name, "source_defaults" | "forward_defaults") {
            let names: Vec<String> = options
                .iter()
                .map(|option| format!("`{}`", option.name))
                .collect();
            page += &format!("These options can be set here: {}.\n", names.join(", "));
            continue;
        }
        let of_handlers = of_handlers(&table);
        if !of_handlers.is_empty() {
            page +=
                "It also accepts every option of [`[handler_defaults]`](#handler_defaults).\n\n";
        }
        page += "| option | type | default | reload | meaning |\n| --- | --- | --- | --- | --- |\n";
        let own = options
            .iter()
            .filter(|option| !is_table(option) && !of_handlers.contains(&option.name));
        let is_fixed = |option: &OptionSpec| {
            header == "[proxy.NAME]" && super::proxy::NEED_RESTART.contains(&option.name)
        };
        page.extend(own.map(|option| row(option, table.reload && !is_fixed(option))));
    }
    page
}

fn row(option: &OptionSpec, table_reloads: bool) -> String {
    let OptionSpec { name, kind, .. } = option;
    let kind = if option.is_list {
        format!("list of {kind}s")
    } else {
        (*kind).to_owned()
    };
    let default = match option.default {
        Some(default) => format!("`{}`", one_line(default)),
        None if option.is_optional => "not set".to_owned(),
        None => "required".to_owned(),
    };
    let reload = if option.reload || table_reloads {
        "yes"
    } else {
        "no"
    };
    let example = option
        .example
        .filter(|example| !matches!(*example, "true" | "false"));
    let example = example
        .map(|example| format!(" Example: `{example}`"))
        .unwrap_or_default();
    let meaning = one_line(&(option.doc.concat() + &example)).replace('|', "\\|");
    format!("| `{name}` | {kind} | {default} | {reload} | {meaning} |\n")
}

/// The text of hookgate.default.toml.
pub fn default_file() -> String {
    let kinds = KINDS
        .map(|(kind, text)| format!("{kind}: {text}"))
        .join("\n");
    let introduction = format!(
        "Hookgate: every option, its default, and what it is for. Copy what you want to change into `hookgate.toml`.\n\
         A line that starts with `#` and no space is an example.\n\n{LAYERS}\n\n{kinds}\n\n\
         Generated from crates/config/src/. To renew: {RENEW}"
    );
    let mut file: String = introduction
        .lines()
        .map(|line| format!("# {line}").trim_end().to_owned() + "\n")
        .collect();
    for section in Settings::declared() {
        let path = section.example.map_or(section.name.to_owned(), |name| {
            format!("{}.{name}", section.name)
        });
        let is_example = section.is_list || section.example.is_some();
        file += "\n";
        write_table(&path, &section, is_example, &mut file);
    }
    file
}

fn write_table(path: &str, table: &OptionSpec, is_example: bool, file: &mut String) {
    *file += &format!(
        "{}{}{}\n",
        comment(table),
        if is_example { "#" } else { "" },
        header(path, table)
    );
    let of_handlers = of_handlers(table);
    let (apart, options): (Vec<_>, Vec<_>) = (table.options)()
        .into_iter()
        .partition(|option| option.apart.is_some());
    let (inner, options): (Vec<_>, Vec<_>) = options.into_iter().partition(is_table);
    let inherits = is_example && table.name != "proxy";
    let (inherited, own): (Vec<_>, Vec<_>) = options
        .into_iter()
        .partition(|option| inherits && (option.inherited || of_handlers.contains(&option.name)));
    file.extend(
        own.iter()
            .map(|option| comment(option) + &line(option, is_example)),
    );
    if !inherited.is_empty() {
        *file += "# Overrides for the defaults, which are described in the sections above.\n";
        file.extend(inherited.iter().map(|option| line(option, true)));
    }
    for option in &inner {
        write_table(&format!("{path}.{}", option.name), option, true, file);
    }
    for option in &apart {
        let lines = option.apart.unwrap_or_default().lines();
        *file += &format!("\n# An example of `{}`.\n", option.name);
        file.extend(lines.clone().map(|line| format!("#{line}\n")));
        let path = lines.take(1).collect::<String>();
        if is_table(option) {
            write_table(
                &format!("{}.{}", path.trim_matches(['[', ']']), option.name),
                option,
                true,
                file,
            );
        } else {
            *file += &(comment(option) + &line(option, true));
        }
    }
}

fn comment(option: &OptionSpec) -> String {
    option.doc.iter().map(|line| format!("#{line}\n")).collect()
}

fn line(option: &OptionSpec, is_example: bool) -> String {
    match option.default.filter(|_| !is_example) {
        Some(default) => format!("{} = {}\n", option.name, one_line(default)),
        None => format!(
            "#{} = {}\n",
            option.name,
            one_line(option.example.or(option.default).unwrap_or_default())
        ),
    }
}
