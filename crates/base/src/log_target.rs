//! Gives log lines the targets `hookgate::…`, whichever crate writes them. Users' filters name these targets.
//!
//! `tracing` takes a line's target from `module_path!`, as it resolves where the line is written. So each crate imports
//! the macro of that name from here.

/// Module path prefixes, each with its replacement in the log target. The first match applies. Without a match,
/// `hookgate_NAME` becomes `hookgate::NAME`.
///
/// Add a row when you move or rename a module that logs, so that users' log filters keep working.
const RENAMED: &[(&str, &str)] = &[
    ("admin::listener", "admin"),
    ("base::", ""),
    ("config_history::revert", "in_force::taking_back"),
    ("config_history", "in_force"),
    ("deliver::attempt::savepoints", "deliver::savepoints"),
    ("deliver::claim::unclaim", "deliver::unclaim"),
    ("deliver::handler", "handler"),
    ("deliver::recovery::", "deliver::"),
    (
        "destination::http::response_body",
        "destination::http::reading",
    ),
    ("health::alerts", "alerts"),
    ("net::", ""),
    (
        "operations::handlers::rescan::extraction_scan",
        "operations::handlers::misread",
    ),
    (
        "operations::handlers::rescan::gap_scan",
        "operations::handlers::catch_up",
    ),
    ("proxy::keys", "proxy_keys"),
    ("proxy::mcp", "mcp"),
    ("receive::credentials::public_keys", "receive::keys"),
    ("receive::credentials::", "receive::"),
    (
        "receive::intake::bucket::health_check",
        "receive::intake::bucket::examiner",
    ),
    (
        "receive::intake::bucket::maintenance",
        "receive::intake::bucket::keeper",
    ),
    ("receive::intake::health_check", "receive::intake::examiner"),
    ("receive::outbox", "outbox"),
    ("receive::ownership", "ownership"),
    (
        "receive::record::duplicates::single",
        "receive::duplicates::alone",
    ),
    ("receive::record::", "receive::"),
    ("receive::rejected::misdirected", "receive::strays"),
    ("receive::request::", "receive::"),
    ("receive::response::from_handler", "receive::respond"),
    ("receive::response::slack_modal", "receive::modal"),
    ("receive::serve", "serve"),
    ("receive::sources::", "receive::"),
    ("repair::compare::classify", "repair::sift"),
    ("repair::webhooks::report", "repair::survey"),
    ("store::outage", "telemetry::outage"),
    ("store::poller", "lookout"),
    ("store::sql::admin::", "store::"),
    ("store::sql", "store"),
    ("store::", ""),
    (
        "telemetry::traces::export_error",
        "telemetry::traces::trouble",
    ),
];

const MAX_TARGET_LENGTH: usize = 96;

/// The log target of the calling module. It takes the place of the standard library's macro.
#[macro_export]
macro_rules! module_path {
    () => {{
        const TARGET: &$crate::log_target::Target =
            &$crate::log_target::Target::for_module(::core::module_path!());
        const { TARGET.as_str() }
    }};
}

/// A log target that is computed during compilation.
pub struct Target {
    bytes: [u8; MAX_TARGET_LENGTH],
    length: usize,
}

impl Target {
    /// The target of the module `hookgate_…`.
    pub const fn for_module(module: &str) -> Self {
        let (_, path) = module.split_at("hookgate_".len());
        let target = Self {
            bytes: [0; MAX_TARGET_LENGTH],
            length: 0,
        }
        .append("hookgate::");
        let mut row = 0;
        while row < RENAMED.len() {
            let (prefix, name) = RENAMED[row];
            if begins_with(path, prefix) {
                return target.append(name).append(path.split_at(prefix.len()).1);
            }
            row += 1;
        }
        target.append(path)
    }

    const fn append(mut self, text: &str) -> Self {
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
    use super::{RENAMED, Target};

    #[test]
    fn module_paths_map_to_log_targets_without_crate_names() {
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
                "hookgate_operations::replay",
                "hookgate::operations::replay",
            ),
            (
                "hookgate_maintenance::round",
                "hookgate::maintenance::round",
            ),
            ("hookgate_store::poller", "hookgate::lookout"),
            ("hookgate_proxy::keyed", "hookgate::proxy::keyed"),
            (
                "hookgate_proxy::keys::writers",
                "hookgate::proxy_keys::writers",
            ),
        ] {
            assert_eq!(Target::for_module(module).as_str(), target);
        }
    }

    #[test]
    fn no_renamed_prefix_is_shadowed_by_an_earlier_one() {
        for (index, (prefix, _)) in RENAMED.iter().enumerate() {
            for (earlier, _) in &RENAMED[..index] {
                assert!(!prefix.starts_with(earlier), "{earlier} hides {prefix}");
            }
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
