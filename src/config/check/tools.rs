//! Checks that each `[[tool]]` leads somewhere, and that its calls can have a key.

use std::collections::BTreeSet;

use super::Findings;
use crate::config::{Settings, ToolSettings};

pub(super) fn check(config: &Settings, found: &mut Findings) {
    if !config.tools.is_empty() && cfg!(not(feature = "mcp")) {
        found.error("this program was built without the cargo feature `mcp`: build it with that, or remove `[[tool]]`");
    }
    let mut names = BTreeSet::new();
    for tool in &config.tools {
        let name = &tool.name;
        if !names.insert(name) {
            found.error(format!("two tools are named `{name}`: give one of them another name"));
        }
        target(config, tool, found);
        let rules = &tool.input_schema.rules;
        for argument in tool.key.iter().filter(|argument| !rules.required.contains(*argument)) {
            found.error(format!(
                "`tool.{name}.key` names {argument:?}, which `input_schema` does not list under `required`, so a call \
                 might have no key: add it there"
            ));
        }
        if tool.hold_for.is_some() && tool.hold_when.is_none() {
            found.error(format!("`tool.{name}.hold_for` has no effect without `hold_when`: add that, or remove it"));
        }
        let unenforced: Vec<String> = rules.unenforced().into_iter().map(|keyword| format!("{keyword:?}")).collect();
        if !unenforced.is_empty() {
            found.warning(format!(
                "`tool.{name}.input_schema` has {}, which models are shown but hookgate does not enforce: check the \
                 spelling, or let the API check it",
                unenforced.join(", ")
            ));
        }
    }
}

fn target(config: &Settings, tool: &ToolSettings, found: &mut Findings) {
    let name = &tool.name;
    let Some(source) = &tool.source else {
        return found.error(format!("`tool.{name}` does not say where its calls go: set `source`"));
    };
    if !config.sources.get(source).is_some_and(|source| source.provider.takes_commands()) {
        found.error(format!(
            "`tool.{name}.source` is \"{source}\", and no source of that name has provider = \"api\": name one that has"
        ));
    }
}
