//! Generates the reference of findings and the Prometheus rules for incidents from their declarations, and checks that
//! the files are current. With `HOOKGATE_RENEW=1`, the tests rewrite the files.

use std::path::Path;

use hookgate_config::findings::{FindingKind, IncidentKind, kinds};

/// Compares the part of a file between two markers.
fn assert_current(file: &str, (begin, end): (&str, &str), expected: &str) {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join(file);
    let text = std::fs::read_to_string(&path).unwrap();
    let (before, rest) = text.split_once(begin).expect("the first marker");
    let (written, after) = rest.split_once(end).expect("the second marker");
    if std::env::var_os("HOOKGATE_RENEW").is_some() {
        std::fs::write(path, [before, begin, expected, end, after].concat()).unwrap();
    } else {
        assert_eq!(
            written, expected,
            "{file} is stale: run this test with HOOKGATE_RENEW=1"
        );
    }
}

fn findings_of(incident: Option<IncidentKind>) -> impl Iterator<Item = &'static FindingKind> {
    kinds::ALL
        .iter()
        .copied()
        .filter(move |kind| kind.incident == incident)
}

fn rule_name(incident: IncidentKind) -> String {
    let words: String = incident
        .name()
        .split('_')
        .map(|word| word[..1].to_uppercase() + &word[1..])
        .collect();
    format!("Hookgate{words}")
}

fn table(incident: Option<IncidentKind>) -> String {
    let mut table =
        "| Finding | Severity | Event | Meaning | What to do |\n| --- | --- | --- | --- | --- |\n"
            .to_owned();
    for FindingKind {
        name,
        severity,
        event_after,
        meaning,
        advice,
        ..
    } in findings_of(incident)
    {
        let event = match event_after {
            None => "No".to_owned(),
            Some(0) => "Yes".to_owned(),
            Some(seconds) => format!("After {seconds} s"),
        };
        let advice = advice
            .replace("{about}", "NAME")
            .replace("{delivery}", "ID");
        table += &format!("| `{name}` | {severity} | {event} | {meaning} | {advice}. |\n");
    }
    table
}

#[test]
fn the_reference_lists_every_finding_under_its_incident() {
    let mut text = String::new();
    for incident in IncidentKind::ALL {
        let (title, name, rule) = (incident.title(), incident.name(), rule_name(incident));
        text += &format!(
            "\n### {title}\n\nIncident `{name}`, Prometheus alert `{rule}`.\n\n{}",
            table(Some(incident))
        );
    }
    text += &format!("\n### Notices\n\n{}\n", table(None));
    let markers = (
        "<!-- Generated from crates/config/src/findings/kinds.rs. -->\n",
        "<!-- End of the generated part. -->",
    );
    assert_current("docs/reference/alerts-metrics.md", markers, &text);
}

#[test]
fn every_incident_has_a_prometheus_rule() {
    let mut text = String::new();
    for incident in IncidentKind::ALL {
        let (title, name, rule) = (incident.title(), incident.name(), rule_name(incident));
        let severity = incident.severity();
        let delay = if severity == "critical" { "1m" } else { "5m" };
        text += &format!(
            r#"
      - alert: {rule}
        expr: max by (kind, about) (hookgate_incidents{{kind="{name}"}}) > 0
        for: {delay}
        labels: {{ severity: {severity} }}
        annotations:
          summary: "{title}: {{{{ $labels.about }}}}"
          description: "Run `hookgate status` for the causes and what to do."
"#
        );
    }
    let markers = (
        "# Generated from crates/config/src/findings.rs.\n",
        "\n      # End of the generated part.",
    );
    assert_current("deploy/prometheus/hookgate.rules.yml", markers, &text);
}
