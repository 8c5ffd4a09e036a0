//! Finds the changes of a reload after which the repeat of an earlier call would have a second effect.

use std::collections::BTreeSet;

use super::ToolSettings;
use crate::{Name, Secret, Settings};

/// All that goes into the keys of a tool's calls, besides the call itself.
#[derive(PartialEq, Eq)]
struct Keying<'a> {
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
        let is_rekeyed = move |tool: &&ToolSettings| {
            let Some(was) = self.keying(tool) else {
                return false;
            };
            if tool
                .source
                .as_ref()
                .is_some_and(|source| self.renames_a_caller(next, source))
            {
                return true;
            }
            if let Some(same) = next.tools.iter().find(|it| it.name == tool.name) {
                return next.keying(same).is_some_and(|now| now != was);
            }
            let added = next
                .tools
                .iter()
                .filter(|it| self.tools.iter().all(|old| old.name != it.name));
            let added: Vec<Keying<'_>> = added.filter_map(|it| next.keying(it)).collect();
            !added.contains(&was)
                && added
                    .iter()
                    .any(|now| (now.source, now.proxy) == (was.source, was.proxy))
        };
        self.tools.iter().filter(is_rekeyed).map(|tool| &tool.name)
    }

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
    fn keying<'a>(&self, tool: &'a ToolSettings) -> Option<Keying<'a>> {
        let action = match self.route_of(tool) {
            Some((_, route)) => {
                let method = route.method.as_ref().filter(|method| !method.0.is_safe())?;
                format!("{} {}", method.0, route.path.shape())
            }
            None => tool.operation().to_owned(),
        };
        let (source, proxy) = (tool.source.as_ref(), tool.proxy.as_ref());
        Some(Keying {
            source,
            proxy,
            action,
            arguments: tool.key.iter().collect(),
        })
    }
}
