//! Gives log lines the targets `hookgate::…`, whichever crate writes them. Users' filters name these targets.
//!
//! `tracing` takes a line's target from `module_path!`, as it resolves where the line is written. So each crate imports
//! the macro of that name from here.

/// Modules whose target does not follow from their path. For all others, `hookgate_NAME` becomes `hookgate::NAME`.
const NAMED: &[(&str, &str)] = &[
    ("base::", ""),
    ("operations::features", "operations"),
    ("operations::", ""),
    ("proxy::keys", "proxy_keys"),
    ("proxy::mcp", "mcp"),
    ("receive::outbox", "outbox"),
    ("receive::ownership", "ownership"),
    ("receive::serve", "serve"),
    ("deliver::handler", "handler"),
    ("store::outage", "telemetry::outage"),
    ("store::sql", "store"),
    ("store::", ""),
    ("net::", ""),
];

const LONGEST: usize = 96;

/// The log target of the calling module. It takes the place of the standard library's macro.
#[macro_export]
macro_rules! module_path {
    () => {{
        const TARGET: &$crate::log_target::Target =
            &$crate::log_target::Target::of(::core::module_path!());
        const { TARGET.as_str() }
    }};
}

/// A log target that is computed during compilation.
pub struct Target {
    bytes: [u8; LONGEST],
    length: usize,
}

impl Target {
    /// The target of the module `hookgate_…`.
    pub const fn of(module: &str) -> Self {
        let (_, path) = module.split_at("hookgate_".len());
        let target = Self {
            bytes: [0; LONGEST],
            length: 0,
        }
        .and("hookgate::");
        let mut row = 0;
        while row < NAMED.len() {
            let (prefix, name) = NAMED[row];
            if begins_with(path, prefix) {
                return target.and(name).and(path.split_at(prefix.len()).1);
            }
            row += 1;
        }
        target.and(path)
    }

    const fn and(mut self, text: &str) -> Self {
        self.bytes
            .split_at_mut(self.length)
            .1
            .split_at_mut(text.len())
            .0
            .copy_from_slice(text.as_bytes());
        self.length += text.len();
        self
    }

    pub const fn as_str(&self) -> &str {
        match str::from_utf8(self.bytes.split_at(self.length).0) {
            Ok(text) => text,
            Err(_) => "hookgate",
        }
    }
}

const fn begins_with(text: &str, prefix: &str) -> bool {
    let mut same = 0;
    while same < prefix.len()
        && same < text.len()
        && text.as_bytes()[same] == prefix.as_bytes()[same]
    {
        same += 1;
    }
    same == prefix.len()
}

#[cfg(test)]
mod tests {
    use super::Target;

    #[test]
    fn a_target_names_no_crate() {
        for (module, target) in [
            ("hookgate_deliver", "hookgate::deliver"),
            (
                "hookgate_deliver::attempt::run",
                "hookgate::deliver::attempt::run",
            ),
            (
                "hookgate_store::database::continuity",
                "hookgate::database::continuity",
            ),
            ("hookgate_store::outage", "hookgate::telemetry::outage"),
            (
                "hookgate_operations::features::replay",
                "hookgate::operations::replay",
            ),
            (
                "hookgate_operations::maintenance::round",
                "hookgate::maintenance::round",
            ),
            ("hookgate_proxy::keyed", "hookgate::proxy::keyed"),
            (
                "hookgate_proxy::keys::writers",
                "hookgate::proxy_keys::writers",
            ),
        ] {
            assert_eq!(Target::of(module).as_str(), target);
        }
    }

    #[test]
    fn tracing_uses_the_target() {
        let _listening = tracing::subscriber::set_default(tracing_subscriber::registry());
        let span = tracing::info_span!("any");
        assert_eq!(
            span.metadata().map(|span| span.target()),
            Some("hookgate::log_target::tests")
        );
    }
}
