//! Finds the tools whose idempotency keys a reload would change. An agent that retried an earlier call
//! of such a tool would get a new key, and the call would take effect twice.

use std::collections::BTreeSet;

use super::ToolSettings;
use crate::{Name, Secret, Settings};

/// All that goes into the keys of a tool's calls, besides the call itself.
#[derive(PartialEq, Eq)]
struct KeyInputs<'a> {
    source: Option<&'a Name>,
    proxy: Option<&'a Name>,
    /// The command's operation, or the route's method and path.
    action: String,
    arguments: BTreeSet<&'a String>,
}

impl Settings {
    /// The tools whose earlier calls have other keys under `next`. A tool that is gone counts if its source or proxy
    /// gains one, which may be the same under another name.
    pub(crate) fn tools_rekeyed_by<'a>(&'a self, next: &'a Self) -> impl Iterator<Item = &'a Name> {
        self.tools
            .iter()
            .filter(move |tool| self.rekeys_tool(next, tool))
            .map(|tool| &tool.name)
    }

    fn rekeys_tool(&self, next: &Self, tool: &ToolSettings) -> bool {
        let Some(before) = self.key_inputs(tool) else {
            return false;
        };
        if let Some(source) = &tool.source
            && self.renames_a_caller(next, source)
        {
            return true;
        }
        if let Some(same) = next.tools.iter().find(|it| it.name == tool.name) {
            return next.key_inputs(same).is_some_and(|after| after != before);
        }

        // The tool is gone, or was renamed.
        let added: Vec<KeyInputs<'_>> = next
            .tools
            .iter()
            .filter(|new| self.tools.iter().all(|old| old.name != new.name))
            .filter_map(|new| next.key_inputs(new))
            .collect();
        let may_be_renamed = added
            .iter()
            .any(|new| (new.source, new.proxy) == (before.source, before.proxy));
        may_be_renamed && !added.contains(&before)
    }

    /// A caller is identified by the name of its secret, which is part of the key.
    fn renames_a_caller(&self, next: &Self, source: &Name) -> bool {
        let Some((was, now)) = self.sources.get(source).zip(next.sources.get(source)) else {
            return false;
        };
        let is_renamed = |old: &Secret| {
            now.secrets
                .iter()
                .any(|it| it.expose() == old.expose() && it.name() != old.name())
        };
        was.secrets.iter().any(is_renamed)
    }

    /// `None` if the tool only reads.
    fn key_inputs<'a>(&self, tool: &'a ToolSettings) -> Option<KeyInputs<'a>> {
        let action = match self.route_of(tool) {
            Some((_, route)) => {
                let method = route.method.as_ref().filter(|method| !method.0.is_safe())?;
                format!("{} {}", method.0, route.path.shape())
            }
            None => tool.operation().to_owned(),
        };
        let (source, proxy) = (tool.source.as_ref(), tool.proxy.as_ref());
        Some(KeyInputs {
            source,
            proxy,
            action,
            arguments: tool.key.iter().collect(),
        })
    }
}
