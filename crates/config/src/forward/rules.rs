//! Chooses a forward's kind of destination, such as HTTP or Kafka, from its `to`, and rejects the options
//! that this kind does not take. Each kind's [`Rules`] are in `kinds/`, and its client is in `hookgate-destination`.

use reqwest::Url;

use super::{ForwardSettings, schemes};
use crate::declare::{OptionSpec, Table};
use crate::kinds::{KindId, http};

/// How the settings of a forward to one kind of destination are validated. The functions get the prefix for setting
/// names in their errors, `forward.NAME`.
pub struct Rules {
    /// For messages: "NATS".
    pub name: &'static str,
    /// For messages: "a NATS server".
    pub noun: &'static str,
    /// For messages: "nats://host:4222".
    pub example: &'static str,
    /// The schemes of `to` that select this kind. An option's `only` names the kind by any of them.
    pub schemes: &'static [&'static str],
    /// The schemes that take the setting `tls`.
    pub(crate) tls_schemes: &'static [&'static str],
    /// For messages: a scheme, and what people write or copy from other programs when they mean it.
    pub(crate) aliases: &'static [(&'static str, &'static [&'static str])],
    /// For messages: a scheme and its usual port, by which an address without a scheme is recognised.
    pub(crate) ports: &'static [(&'static str, &'static str)],
    pub form: Form,
    /// Parses `to`, or one server of it. The URL is shown to operators, so it has no credentials. Errors never quote it.
    pub address: fn(&str, &str) -> Result<Url, String>,
    /// Checks the other settings.
    pub check: fn(&str, &ForwardSettings) -> Result<(), String>,
}

/// How a kind's `to` is written.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Form {
    /// One URL, whose path may be a secret. `address` refuses credentials.
    Url,
    /// One server or several. If `to` is a secret, it may hold credentials, which become `auth` before `address` sees it.
    Servers,
    /// `address` gets the whole text, credentials included. The client reads it from `written_to`.
    Own,
    /// There is no `to`. This option selects the kind, and `address` gets `SCHEME://local`.
    Implied(&'static str),
}

impl Rules {
    /// The rules for HTTP.
    pub(super) const DEFAULT: &'static Self = &http::RULES;

    /// The rules of all kinds.
    pub fn all() -> impl Iterator<Item = &'static Self> {
        KindId::ALL.iter().map(|kind| kind.rules())
    }

    /// The rules for this scheme, or else those for HTTP.
    pub(super) fn for_scheme(scheme: &str) -> &'static Self {
        Self::all()
            .find(|rules| rules.schemes.contains(&scheme))
            .unwrap_or(Self::DEFAULT)
    }

    /// The rules for a forward with this `to`. The error lists the schemes that exist.
    pub(super) fn for_address(prefix: &str, to: &str) -> Result<&'static Self, String> {
        let to = to.trim();
        // The parser of URLs also takes `https:/host`.
        let scheme = to
            .split_once(":/")
            .map_or(String::new(), |(scheme, _)| scheme.to_ascii_lowercase());
        let is_it = |rules: &&Self| {
            rules.schemes.contains(&scheme.as_str()) && !matches!(rules.form, Form::Implied(_))
        };
        Self::all()
            .find(is_it)
            .ok_or_else(|| schemes::unknown(prefix, to))
    }

    /// The rules of the kind that an option selects instead of `to`, with that option's name.
    pub(super) fn implied(table: &Table<'_>) -> Option<(&'static Self, &'static str)> {
        Self::all().find_map(|rules| match rules.form {
            Form::Implied(option) => table.entry(option).map(|_| (rules, option)),
            _ => None,
        })
    }

    pub(super) fn is_http(&self) -> bool {
        self.name == Self::DEFAULT.name
    }

    pub(super) fn takes(&self, option: &OptionSpec) -> bool {
        option.only.is_empty()
            || option
                .only
                .iter()
                .any(|scheme| self.schemes.contains(scheme))
    }

    /// Refuses an option that is set, if it is for other kinds only.
    pub(super) fn permit(&self, prefix: &str, option: &OptionSpec) -> Result<(), String> {
        let setting = option.name;
        if self.takes(option) {
            return Ok(());
        }
        let others: Vec<&Self> = Self::all().filter(|other| other.takes(option)).collect();
        let names = others
            .iter()
            .map(|other| other.name)
            .collect::<Vec<_>>()
            .join(" or ");
        let advice = match (self.form, others.first()) {
            (Form::Implied(own), _) => {
                format!(", and this forward has `{own}`: remove one of the two")
            }
            (
                _,
                Some(Self {
                    form: Form::Implied(theirs),
                    ..
                }),
            ) => {
                format!(": write `{theirs}` instead of `{prefix}.to`, or remove it")
            }
            (_, Some(other)) if self.is_http() => {
                format!(": write {} in `{prefix}.to`, or remove it", other.example)
            }
            _ => format!(
                ", and `{prefix}.to` is {}: remove one of the two",
                self.noun
            ),
        };
        Err(format!("`{prefix}.{setting}` is for {names}{advice}"))
    }

    /// Refuses the option `tls` if this scheme does not use TLS.
    pub(super) fn permit_tls(&self, prefix: &str, scheme: &str) -> Result<(), String> {
        match self.tls_schemes {
            schemes if schemes.contains(&scheme) => Ok(()),
            [] => Err(format!(
                "`{prefix}.tls` does nothing for {}: remove it",
                self.noun
            )),
            [secure, ..] => Err(format!(
                "`{prefix}.tls` needs {secure}:// in `{prefix}.to`: without TLS it does nothing"
            )),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Group;

    #[test]
    fn option_for_another_destination_kind_is_rejected() {
        let all = ForwardSettings::declared();
        let permit = |to, name: &str| {
            Rules::for_scheme(to)
                .permit("f", all.iter().find(|it| it.name == name).unwrap())
                .err()
        };
        assert_eq!(
            [
                permit("http", "proxy"),
                permit("tls", "subject"),
                permit("nats", "rate")
            ],
            [None, None, None]
        );
        assert_eq!(
            permit("https", "subject").as_deref(),
            Some("`f.subject` is for NATS: write nats://host:4222 in `f.to`, or remove it")
        );
        assert_eq!(
            permit("nats", "lookup").as_deref(),
            Some("`f.lookup` is for HTTP, and `f.to` is a NATS server: remove one of the two")
        );
    }

    #[test]
    fn kind_specific_options_use_known_schemes_and_are_not_inherited() {
        for OptionSpec {
            name,
            only,
            inherited,
            ..
        } in ForwardSettings::declared()
        {
            assert!(
                only.iter()
                    .all(|scheme| Rules::all().any(|rules| rules.schemes.contains(scheme))),
                "{name}"
            );
            assert!(only.is_empty() || !inherited, "{name}");
        }
    }

    #[test]
    fn each_scheme_selects_its_own_kind() {
        for rules in Rules::all() {
            for scheme in rules.schemes.iter().chain(rules.tls_schemes) {
                assert_eq!(Rules::for_scheme(scheme).name, rules.name, "{scheme}");
            }
        }
    }
}
