//! Parses duration strings in the same format as the gateway's configuration: `"200ms"`, `"10s"`, `"5m"`, `"1h"`.

use std::time::Duration;

use serde::de::Deserializer;

use crate::setting_visitor::SettingVisitor;

pub(crate) fn deserialize<'de, D: Deserializer<'de>>(input: D) -> Result<Duration, D::Error> {
    let expected = "a duration in quotes with its unit, as in \"200ms\" or \"10s\",";
    SettingVisitor {
        expected,
        text: parse,
        number: None,
    }
    .read(input)
}

fn parse(text: &str) -> Result<Duration, String> {
    let refused = || format!("`{text}` is not a duration: write a whole number and ms, s, m or h");
    let digits = text
        .find(|c: char| !c.is_ascii_digit())
        .unwrap_or(text.len());
    let (number, unit) = text.split_at(digits);
    let millis: u64 = match unit {
        "ms" => 1,
        "s" => 1_000,
        "m" => 60_000,
        "h" => 3_600_000,
        _ => return Err(refused()),
    };
    let number: u64 = number.parse().map_err(|_| refused())?;
    number
        .checked_mul(millis)
        .map(Duration::from_millis)
        .ok_or_else(refused)
}
