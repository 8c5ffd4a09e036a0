//! Folds the findings about endpoints into one for each kind and template, so that their number is bounded by the file.

use std::collections::BTreeMap;

use serde_json::json;

use super::Finding;
use crate::config::declared_name;
use crate::plural::counted;

/// How many endpoints a finding names.
const NAMED: usize = 20;

/// `findings` must all be about sources. The most severe of those that are folded gives the text.
pub(super) fn by_template(findings: Vec<Finding>) -> Vec<Finding> {
    let (mut folded, of_endpoints): (Vec<_>, Vec<_>) =
        findings.into_iter().partition(|finding| declared_name(&finding.about) == finding.about);
    let mut groups: BTreeMap<(String, String), Vec<Finding>> = BTreeMap::new();
    for finding in of_endpoints {
        groups.entry((declared_name(&finding.about).to_owned(), finding.kind.clone())).or_default().push(finding);
    }
    for ((template, kind), mut group) in groups {
        // The template may have one of its own, for requests to endpoints that do not exist.
        group.extend(folded.extract_if(.., |own| own.about == template && own.kind == kind));
        group.sort_by_key(Finding::rank);
        folded.extend(fold(template, &group));
    }
    folded
}

fn fold(template: String, group: &[Finding]) -> Option<Finding> {
    let mut finding = group.first()?.clone();
    let names: Vec<&str> = group.iter().map(|one| one.about.as_str()).filter(|name| *name != template).collect();
    let others = names.iter().filter(|name| **name != finding.about).count();
    if others > 0 {
        let others = counted(others, "other endpoint", "other endpoints");
        finding.summary = format!("{}. The same goes for {others} of {template}", finding.summary);
    }
    finding.detail["endpoints"] = json!(names[..names.len().min(NAMED)]);
    finding.detail["endpoint_count"] = json!(names.len());
    finding.count = group.iter().map(|one| one.count).sum();
    finding.is_event = group.iter().any(|one| one.is_event);
    Some(Finding { about: template, ..finding })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn many_endpoints_with_one_problem_are_one_finding_of_their_template() {
        let failing = |source: &str| Finding::new("repair.failing", source, format!("{source} fails"), "");
        let mut findings: Vec<_> = (0..30).map(|n| failing(&format!("shop.{n}")).notice()).collect();
        findings.extend([failing("shop.worst"), failing("stripe")]);
        let folded = by_template(findings);
        let [of_file, of_template] = &folded[..] else { panic!("{folded:?}") };
        assert_eq!(*of_file, failing("stripe"));
        assert_eq!(of_template.summary, "shop.worst fails. The same goes for 30 other endpoints of shop");
        assert_eq!((of_template.about.as_str(), of_template.count, of_template.is_event), ("shop", 31, true));
        assert_eq!(of_template.detail["endpoints"].as_array().unwrap().len(), NAMED);
    }
}
