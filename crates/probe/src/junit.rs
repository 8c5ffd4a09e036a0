//! Formats reports as JUnit XML, which most CI systems can display.

use std::fmt::Write as _;

use crate::Trouble;
use crate::report::{Outcome, Report};

impl Report {
    /// The report as JUnit XML. `suite` is the name of the scenario.
    pub fn to_junit(&self, suite: &str) -> String {
        let number = |outcome| {
            self.findings
                .iter()
                .filter(|finding| finding.outcome == outcome)
                .count()
        };
        let seconds: f64 = self
            .findings
            .iter()
            .map(|finding| finding.took.as_secs_f64())
            .sum();
        let mut xml = format!(
            "{HEAD}<testsuite name=\"{}\" tests=\"{}\" failures=\"{}\" errors=\"0\" skipped=\"{}\" time=\"{seconds:.3}\">\n",
            escaped(suite),
            self.findings.len(),
            number(Outcome::Failed),
            number(Outcome::Skipped),
        );
        for finding in &self.findings {
            let detail = escaped(&finding.detail);
            let inside = match finding.outcome {
                Outcome::Passed => format!("<system-out>{detail}</system-out>"),
                Outcome::Failed => format!("<failure message=\"{detail}\"/>"),
                Outcome::Skipped => format!("<skipped message=\"{detail}\"/>"),
            };
            // Writing to a string can't fail.
            let _ = writeln!(
                xml,
                "  <testcase classname=\"{}\" name=\"{}\" time=\"{:.3}\">{inside}</testcase>",
                escaped(&self.subject),
                finding.check.name(),
                finding.took.as_secs_f64(),
            );
        }
        xml + "</testsuite>\n"
    }
}

impl Trouble {
    /// Formats this error as JUnit XML. It is reported as a JUnit `error` rather than a `failure`, because no check
    /// ran.
    pub fn to_junit(&self, suite: &str) -> String {
        let suite = escaped(suite);
        let message = escaped(&self.0);
        format!(
            "{HEAD}<testsuite name=\"{suite}\" tests=\"1\" failures=\"0\" errors=\"1\" skipped=\"0\" time=\"0\">\n  \
             <testcase classname=\"{suite}\" name=\"scenario\" time=\"0\"><error message=\"{message}\"/></testcase>\n</testsuite>\n"
        )
    }
}

const HEAD: &str = "<?xml version=\"1.0\" encoding=\"UTF-8\"?>\n";

/// Escapes text for an XML attribute or element. Control characters become spaces, because XML forbids most of them.
fn escaped(text: &str) -> String {
    let mut escaped = String::with_capacity(text.len());
    for c in text.chars() {
        match c {
            '&' => escaped.push_str("&amp;"),
            '<' => escaped.push_str("&lt;"),
            '>' => escaped.push_str("&gt;"),
            '"' => escaped.push_str("&quot;"),
            c if c.is_control() || matches!(c, '\u{fffe}' | '\u{ffff}') => escaped.push(' '),
            c => escaped.push(c),
        }
    }
    escaped
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::report::{Check, Finding};

    #[test]
    fn junit_counts_failures_and_escapes_text_from_outside() {
        let finding = |check, outcome, detail: &str| Finding {
            check,
            outcome,
            detail: detail.to_owned(),
            took: Duration::from_millis(1500),
        };
        let report = Report {
            subject: "POST /a?b&c".to_owned(),
            findings: vec![
                finding(Check::Once, Outcome::Passed, "one <b>"),
                finding(Check::Repeat, Outcome::Failed, "answered \"no\u{1b}\""),
                finding(Check::Race, Outcome::Skipped, "-"),
            ],
        };
        assert!(!report.passed());
        let xml = report.to_junit("shop.toml");
        for part in [
            r#"<testsuite name="shop.toml" tests="3" failures="1" errors="0" skipped="1" time="4.500">"#,
            r#"<testcase classname="POST /a?b&amp;c" name="once" time="1.500"><system-out>one &lt;b&gt;</system-out></testcase>"#,
            r#"<failure message="answered &quot;no &quot;"/>"#,
            r#"<skipped message="-"/>"#,
        ] {
            assert!(xml.contains(part), "{part} is missing in\n{xml}");
        }
    }
}
