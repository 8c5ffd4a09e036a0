//! [`BucketUrl`]: a bucket and a prefix in it, written `s3://name/prefix`.

use std::fmt;
use std::str::FromStr;

use crate::declare::{checked, shown};

/// S3 allows 1,024 bytes for an object's whole name.
const MAX_PREFIX_LEN: usize = 512;

/// A bucket, and the part of it that hookgate may use.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BucketUrl {
    name: String,
    prefix: String,
}

impl BucketUrl {
    pub fn name(&self) -> &str {
        &self.name
    }

    /// The prefix, without a slash at either end. It is empty for the whole bucket.
    pub fn prefix(&self) -> &str {
        &self.prefix
    }

    /// Whether an object can be under both URLs.
    pub fn overlaps(&self, other: &Self) -> bool {
        let (one, other) = (format!("{self}/"), format!("{other}/"));
        one.starts_with(&other) || other.starts_with(&one)
    }
}

impl fmt::Display for BucketUrl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "s3://{}{}{}",
            self.name,
            if self.prefix.is_empty() { "" } else { "/" },
            self.prefix
        )
    }
}

/// An error continues a sentence after the option's name. It never quotes the text, which may hold credentials.
impl FromStr for BucketUrl {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, &'static str> {
        let rest = match text.trim().split_once("://") {
            Some((scheme, rest)) if scheme.eq_ignore_ascii_case("s3") => rest,
            Some(("http" | "https", _)) => return Err(NAMES_SERVER),
            _ => return Err("does not begin with s3://: write s3://BUCKET/PREFIX"),
        };
        if rest.contains('@') {
            return Err(
                "has an @, as if it held credentials: write s3://BUCKET/PREFIX, and put keys into \
                        `s3.access_key_id` and `s3.secret_access_key`",
            );
        }
        if rest.contains(['?', '#']) {
            return Err(
                "has a query or fragment: write s3://BUCKET/PREFIX, and put the region and the endpoint \
                        into `[s3]`",
            );
        }
        let (name, prefix) = rest.split_once('/').unwrap_or((rest, ""));
        let prefix = prefix.strip_suffix('/').unwrap_or(prefix);
        check_name(name)?;
        check_prefix(prefix)?;
        Ok(Self {
            name: name.to_owned(),
            prefix: prefix.to_owned(),
        })
    }
}

const NAMES_SERVER: &str = "names a server: write s3://BUCKET/PREFIX, and put the server into `s3.endpoint`, unless it \
                            is Amazon's";

/// <https://docs.aws.amazon.com/AmazonS3/latest/userguide/bucketnamingrules.html>. Other stores also allow `_`.
fn check_name(name: &str) -> Result<(), &'static str> {
    let is_plain = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit();
    if name.starts_with("arn:") {
        Err(
            "has an ARN: write the bucket's name or an access point's alias, as in s3://BUCKET/PREFIX",
        )
    } else if name.contains(':')
        || name.ends_with(".amazonaws.com")
        || name.parse::<std::net::Ipv4Addr>().is_ok()
    {
        Err(NAMES_SERVER)
    } else if name.ends_with("--x-s3") || name.ends_with("--xa-s3") {
        // https://docs.aws.amazon.com/AmazonS3/latest/API/API_ListObjectsV2.html
        Err(
            "names a directory bucket of S3 Express, which does not list in name order: use a general purpose bucket",
        )
    } else if !(3..=63).contains(&name.len())
        || !name.chars().all(|c| is_plain(c) || ".-_".contains(c))
        || !name.starts_with(is_plain)
        || !name.ends_with(is_plain)
    {
        Err(
            "has no bucket's name after s3://: a name has 3 to 63 characters from a-z, 0-9, `.`, `-` and `_`, and \
             begins and ends with a letter or digit",
        )
    } else {
        Ok(())
    }
}

fn check_prefix(prefix: &str) -> Result<(), &'static str> {
    if !prefix
        .chars()
        .all(|c| c.is_alphanumeric() || "/-_.=".contains(c))
    {
        Err(
            "has a prefix with a character that stores treat differently: use letters, digits, `/`, `-`, `_`, `.` \
             and `=`",
        )
    } else if !prefix.is_empty()
        && prefix
            .split('/')
            .any(|part| matches!(part, "" | "." | ".."))
    {
        Err("has a prefix with `//`, `.` or `..` in its path: remove that part")
    } else if prefix.len() > MAX_PREFIX_LEN {
        Err("has a prefix of more than 512 bytes: shorten it")
    } else {
        Ok(())
    }
}

checked!(BucketUrl => "URL", from: |key, text: String, _| text.parse().map_err(|why| format!("`{key}` {why}")));
shown!(BucketUrl, |it| it.to_string());
