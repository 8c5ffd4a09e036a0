//! `picture`: draws the headline rates of a result as an SVG.

use std::path::PathBuf;

use serde_json::Value;

use crate::BoxError;
use crate::headlines::{HEADLINES, Headline, Measured};

/// The arguments of `picture`.
#[derive(Debug, clap::Args)]
pub(crate) struct Options {
    /// A file that `--json` wrote.
    result: PathBuf,
}

const WIDTH: usize = 760;
const TOP: usize = 64;
const ROW: usize = 44;
/// Where the bars begin, and the length of the longest.
const LEFT: f64 = 250.0;
const MAX_BAR_WIDTH: f64 = 420.0;
/// Bars are cut off at this ratio, so that one large figure does not hide the differences between the others.
const MAX_RATIO: f64 = 6.0;

/// The picture has a background of its own, because a page's theme may differ from the system's.
const STYLE: &str = "svg{font:14px system-ui,sans-serif}.back,.gap{fill:#fff}.back{stroke:#d1d9e0}text{fill:#1f2328}\
    .small{font-size:12px;fill:#59636e}.bar{fill:#54aeff}line{stroke:#1f2328}\
    @media(prefers-color-scheme:dark){.back,.gap{fill:#0d1117}.back{stroke:#3d444d}text{fill:#f0f6fc}\
    .small{fill:#9198a1}.bar{fill:#1f6feb}line{stroke:#f0f6fc}}";

pub(crate) fn run(options: &Options) -> Result<(), BoxError> {
    let file = options.result.display();
    let text = std::fs::read_to_string(&options.result)
        .map_err(|error| format!("{file} can't be read: {error}"))?;
    let report = serde_json::from_str(&text)
        .map_err(|error| format!("{file} is not what --json writes: {error}"))?;
    println!(
        "{}",
        draw(&report)
            .ok_or_else(|| format!("{file} has no headline rate: run `headlines --json FILE`"))?
    );
    Ok(())
}

fn draw(report: &Value) -> Option<String> {
    let rates = HEADLINES.iter().filter(|headline| headline.is_rate());
    let rows: Vec<(&Headline, Measured)> = rates
        .filter_map(|it| Some((it, it.in_report(report)?)))
        .collect();
    let most = rows
        .iter()
        .map(|(_, measured)| measured.max)
        .reduce(f64::max)?
        .clamp(1.0, MAX_RATIO);
    let x = |ratio: f64| LEFT + MAX_BAR_WIDTH * ratio.min(most) / most;
    let bottom = TOP + ROW * rows.len();
    let title = if rows.iter().all(|(_, measured)| measured.valid) {
        "hookgate's rate, as a multiple of what it is compared with"
    } else {
        "NOT VALID: a smoke run, a disturbed run or a failed check"
    };
    // The disk's speed would not fit into the line.
    let machine = report["machine"]
        .as_str()
        .and_then(|machine| machine.split("; fdatasync").next());
    let machine = escaped(machine.unwrap_or_default());
    let height = bottom + 32;
    let mut parts = vec![
        format!(
            r#"<svg xmlns="http://www.w3.org/2000/svg" width="{WIDTH}" height="{height}" viewBox="0 0 {WIDTH} {height}" role="img">"#
        ),
        format!("<title>{title}</title>\n<style>{STYLE}</style>"),
        format!(
            r#"<rect class="back" x="0.5" y="0.5" width="{}" height="{}" rx="6"/>"#,
            WIDTH - 1,
            height - 1
        ),
        format!(r#"<text x="16" y="28" font-weight="600">{title}</text>"#),
        format!(r#"<text class="small" x="16" y="46">{machine}</text>"#),
    ];
    for (number, (headline, measured)) in rows.iter().enumerate() {
        let (y, median) = (TOP + ROW * number + ROW / 2, measured.median);
        let (length, from, to) = (x(median) - LEFT, x(measured.min), x(measured.max));
        let label = to.max(x(1.0)) + 8.0;
        parts.extend([
            format!(r#"<text x="16" y="{}">{}</text>"#, y - 2, headline.work),
            format!(
                r#"<text class="small" x="16" y="{}">{}</text>"#,
                y + 13,
                headline.beside
            ),
            format!(
                r#"<rect class="bar" x="{LEFT}" y="{}" width="{length:.1}" height="22"/>"#,
                y - 11
            ),
            format!(r#"<line x1="{from:.1}" x2="{to:.1}" y1="{y}" y2="{y}"/>"#),
            format!(
                r#"<text x="{label:.1}" y="{}" font-weight="600">{median:.2} ×</text>"#,
                y + 5
            ),
        ]);
        if median > most {
            parts.push(format!(
                r#"<path class="gap" d="M{to:.1} {y}m-30 12l8 -24h6l-8 24z"/>"#
            ));
        }
    }
    let (one, below) = (x(1.0), bottom + 18);
    parts.extend([
        format!(
            r#"<line x1="{one:.1}" x2="{one:.1}" y1="{TOP}" y2="{bottom}" stroke-dasharray="3 3"/>"#
        ),
        format!(r#"<text class="small" x="{one:.1}" y="{below}" text-anchor="middle">1 ×</text>"#),
        format!(r#"<text class="small" x="16" y="{below}">Bar: median. Line: min to max.</text>"#),
        "</svg>".to_owned(),
    ]);
    Some(parts.join("\n"))
}

fn escaped(text: &str) -> String {
    text.replace('&', "&amp;")
        .replace('<', "&lt;")
        .replace('>', "&gt;")
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::draw;

    #[test]
    fn bar_length_matches_the_ratio_and_a_disturbed_run_is_marked_invalid() {
        let picture = |valid: bool| {
            let outcome = json!({
                "name": "drain", "ratios": {"graphile": {"median": 2.0, "min": 1.0, "max": 4.0}},
                "checks": [], "disturbance": {"valid": valid},
            });
            draw(&json!({"machine": "<b> & c", "scenarios": [outcome]})).unwrap()
        };
        let valid = picture(true);
        assert!(valid.contains(r#"width="210.0""#) && valid.contains("&lt;b&gt; &amp; c"));
        assert!(!valid.contains("NOT VALID") && picture(false).contains("NOT VALID"));
        assert_eq!(draw(&json!({"scenarios": []})), None);
    }

    #[test]
    fn cpu_time_is_not_drawn_as_a_rate() {
        let outcome = json!({
            "name": "end-to-end", "quotients": {"default_to_river": 1.5, "default_to_floor_own_cpu": 3.0},
            "checks": [], "disturbance": {"valid": true},
        });
        let picture = draw(&json!({"scenarios": [outcome]})).unwrap();
        assert!(picture.contains("1.50 ×") && !picture.contains("3.00 ×"));
    }
}
