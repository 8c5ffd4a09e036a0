//! Maps a signed-in person's groups to a role. Both OpenID Connect and the authenticating proxy use this.

use std::collections::BTreeMap;

use hookgate_config as config;

use crate::{ApiError, Caller, Role};

/// The most characters of a person's name.
const MAX_NAME_CHARS: usize = 255;
/// The most groups that a refusal lists.
const MAX_LISTED_GROUPS: usize = 30;

/// The highest role of each group.
#[derive(Debug, Default)]
pub(super) struct GroupRoles(BTreeMap<String, Role>);

/// Somebody for whom the provider or the proxy vouches.
#[derive(Debug)]
pub(super) struct Person {
    pub(super) name: String,
    pub(super) groups: Vec<String>,
}

impl Person {
    /// A name without `@` gets `@` and `way`. No token's name has that character, so a person is never taken for a
    /// token or for `local`. Returns `None` if the text can't serve as a name.
    pub(super) fn new(name: &str, way: &str, groups: Vec<String>) -> Option<Self> {
        let is_name = (1..=MAX_NAME_CHARS).contains(&name.chars().count())
            && !name.contains(char::is_control);
        is_name.then(|| Self {
            name: if name.contains('@') {
                name.to_owned()
            } else {
                format!("{name}@{way}")
            },
            groups,
        })
    }
}

impl GroupRoles {
    pub(super) fn from_config(config: &config::Settings) -> Self {
        // The roles come in ascending order, so the highest stays.
        let roles = config
            .operator
            .groups
            .iter()
            .flat_map(|groups| groups.roles());
        Self(
            roles
                .map(|(group, role)| (group.to_owned(), Role::of(role)))
                .collect(),
        )
    }

    pub(super) fn role_of(&self, group: &str) -> Option<Role> {
        self.0.get(group).copied()
    }

    /// Gives a person the highest role of their groups. `origin` says where the groups were looked for.
    pub(super) fn caller(&self, person: &Person, origin: &str) -> Result<Caller, ApiError> {
        let Person { name, groups } = person;
        if let Some(role) = groups.iter().filter_map(|group| self.role_of(group)).max() {
            return Ok(Caller::named(name, role));
        }
        let listed = groups
            .iter()
            .take(MAX_LISTED_GROUPS)
            .map(String::as_str)
            .collect::<Vec<_>>()
            .join(", ");
        Err(ApiError::no_role(match groups.len() {
            0 => format!("You are signed in as {name}, but {origin} names no group"),
            1..=MAX_LISTED_GROUPS => format!(
                "You are signed in as {name}, but none of your groups has a role here: {listed}"
            ),
            all => format!(
                "You are signed in as {name}, but none of your {all} groups has a role here: {listed}, …"
            ),
        }))
    }
}
