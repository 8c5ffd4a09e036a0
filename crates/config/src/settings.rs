//! [`Settings`], the whole configuration that a gateway runs on.
//!
//! The sections are listed once, in the call of `sections!`, which generates the struct and all code that visits every
//! section.

#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::sync::Arc;

use serde::Serialize;

use super::layers::Written;
use super::policy::HandlerDefaults;
use super::secret::BlankSecret;
use super::{
    ApiProxySettings, BucketUrl, ForwardSettings, Name, PullSettings, SourceSettings, ToolSettings,
    aws, sections,
};
use crate::declare::{Group, NoOptions, OptionSpec, Read, ReadError, Reader, Table};

/// Declares [`Settings`] with a field for each section, and the code that goes through the sections.
macro_rules! sections {
    ($($section:ident: $type:ty,)*) => {
        /// The configuration that a gateway runs on: every option, with all values parsed and all secrets fetched.
        /// Serialising it hides the secrets.
        ///
        /// The fields have the names of the file's sections and options. Their types may change between releases, so set
        /// an option in the file, or with a variable in [`LoadOptions::env`](crate::LoadOptions::env).
        #[derive(Debug, Clone, Serialize)]
        pub struct Settings {
            $(pub $section: $type,)*
            #[serde(rename = "source")]
            pub sources: BTreeMap<Name, SourceSettings>,
            #[serde(rename = "forward")]
            pub forwards: Vec<ForwardSettings>,
            #[serde(rename = "pull", skip_serializing_if = "Vec::is_empty")]
            pub pulls: Vec<PullSettings>,
            #[serde(rename = "proxy", skip_serializing_if = "BTreeMap::is_empty")]
            pub proxies: BTreeMap<Name, ApiProxySettings>,
            #[serde(rename = "tool", skip_serializing_if = "Vec::is_empty")]
            pub tools: Vec<ToolSettings>,
            #[serde(skip)]
            pub(super) written: Arc<Written>,
            /// A sentence for each blank secret that a source has left out.
            #[serde(skip)]
            pub(super) blank_secrets: Vec<BlankSecret>,
        }

        impl Settings {
            /// The declarations of the sections that are written once.
            pub(super) fn declared_sections() -> Vec<OptionSpec> {
                vec![$(OptionSpec::section::<$type>(stringify!($section)),)*]
            }

            /// The sections that are written once, each with its declaration.
            pub(super) fn sections(&self) -> impl Iterator<Item = (OptionSpec, &dyn Group)> {
                let groups: Vec<&dyn Group> = vec![$(&self.$section,)*];
                Self::declared_sections().into_iter().zip(groups)
            }

            pub(super) fn read(root: &Table<'_>, reader: &mut Reader<'_>) -> Result<Self, ReadError> {
                root.table("source_defaults")?.validate(reader)?;
                root.table("forward_defaults")?.validate(reader)?;
                let sources = root.each_named("source", |name, table| SourceSettings::read(name.clone(), table, reader))?;
                let read = Self {
                    forwards: root.each_listed("forward", |table| ForwardSettings::read(table, &sources, reader))?,
                    pulls: root.each_listed("pull", |table| Read::read(table, reader))?,
                    tools: root.each_listed("tool", |table| Read::read(table, reader))?,
                    sources,
                    proxies: root.each_named("proxy", |_, table| Read::read(table, reader))?,
                    written: Arc::clone(&reader.written),
                    blank_secrets: reader.blank_secrets.clone(),
                    $($section: root.section(stringify!($section), reader)?,)*
                };
                let read = read.with_aws_variables(reader.keyring.env).with_tool_defaults();
                Ok(read.with_default_repair(reader.keyring.mode))
            }
        }
    };
}

sections! {
    server: sections::server::ServerSettings,
    operator: sections::operator::OperatorSettings,
    database: sections::database::DatabaseSettings,
    recorder: sections::recorder::Recorder,
    intake: sections::intake::IntakeSettings,
    quarantine: sections::quarantine::Quarantine,
    worker: sections::worker::Worker,
    breaker: sections::breaker::Breaker,
    handler_defaults: HandlerDefaults,
    outbound: sections::outbound::OutboundSettings,
    retention: sections::retention::Retention,
    registry: sections::registry::Registry,
    log: sections::log::Log,
    traces: sections::traces::Traces,
    secrets: sections::secrets::Secrets,
    s3: sections::s3::S3Settings,
    archive: sections::archive::ArchiveSettings,
}

impl Settings {
    /// Everything that may be written at the top of the file.
    pub(super) fn declared() -> Vec<OptionSpec> {
        fn inherited<G: Group>() -> Vec<OptionSpec> {
            G::declared()
                .into_iter()
                .filter(|option| option.inherited)
                .collect()
        }
        let defaults = |name, doc, options| OptionSpec {
            doc,
            options,
            reload: true,
            ..OptionSpec::section::<NoOptions>(name)
        };
        let mut all = Self::declared_sections();
        all.extend([
            defaults(
                "forward_defaults",
                &[" Defaults for each `[[forward]]`."],
                inherited::<ForwardSettings>,
            ),
            defaults(
                "source_defaults",
                &[" Defaults for each `[source.NAME]`."],
                inherited::<SourceSettings>,
            ),
            OptionSpec {
                reload: true,
                example: Some("stripe"),
                ..OptionSpec::section::<SourceSettings>("source")
            },
            OptionSpec {
                reload: true,
                is_list: true,
                ..OptionSpec::section::<ForwardSettings>("forward")
            },
            OptionSpec {
                reload: true,
                is_list: true,
                ..OptionSpec::section::<PullSettings>("pull")
            },
            OptionSpec {
                reload: true,
                example: Some("payments"),
                ..OptionSpec::section::<ApiProxySettings>("proxy")
            },
            OptionSpec {
                reload: true,
                is_list: true,
                ..OptionSpec::section::<ToolSettings>("tool")
            },
        ]);
        all
    }

    /// Whether no file was found, and the environment defines nothing that receives or handles requests. That usually
    /// means a wrong working directory.
    pub fn is_unconfigured(&self) -> bool {
        self.written.is_file_missing && self.entries().next().is_none()
    }

    /// The buckets that are in use.
    pub(super) fn buckets(&self) -> impl Iterator<Item = &BucketUrl> {
        self.intake.bucket().into_iter().chain(&self.archive.url)
    }

    fn with_aws_variables(mut self, env: &BTreeMap<String, String>) -> Self {
        if self.buckets().next().is_some() {
            self.s3.variables = aws::Variables::from_env(env);
        }
        self.forwards
            .iter_mut()
            .for_each(|forward| forward.keep_aws_variables(env));
        self
    }

    /// Every source, proxy and handler, with its kind and name.
    pub(super) fn entries(&self) -> impl Iterator<Item = (&'static str, &Name, &dyn Group)> {
        let sources = self
            .sources
            .values()
            .map(|it| ("source", &it.name, it as &dyn Group));
        let sources = sources.chain(
            self.proxies
                .iter()
                .map(|(name, it)| ("proxy", name, it as &dyn Group)),
        );
        let forwards = self
            .forwards
            .iter()
            .map(|it| ("forward", &it.name, it as &dyn Group));
        let tools = self
            .tools
            .iter()
            .map(|it| ("tool", &it.name, it as &dyn Group));
        sources.chain(forwards).chain(tools).chain(
            self.pulls
                .iter()
                .map(|it| ("pull", &it.name, it as &dyn Group)),
        )
    }
}
