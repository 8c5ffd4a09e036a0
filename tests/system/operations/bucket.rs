//! One history's bucket, and what somebody who reads it with other tools finds there.

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use serde_json::Value;
use uuid::Uuid;

use crate::RUNTIME;
use crate::s3::S3;
use crate::wire::events_in;

pub(crate) const SEALING_KEY: &str = "MDEyMzQ1Njc4OWFiY2RlZjAxMjM0NTY3ODlhYmNkZWY=";

pub(crate) struct Bucket {
    pub(crate) server: S3,
}

/// A line of the archive, as docs/reference/formats.md#archive-format describes it.
#[derive(Debug)]
pub(crate) struct Line {
    pub(crate) id: Uuid,
    /// The object's name.
    pub(crate) object: String,
    /// The events whose content is anywhere in the line.
    pub(crate) events: Vec<usize>,
}

/// Whether this is an object of the archive, or its manifest. The rest under the prefix is from a gateway's start.
pub(crate) fn is_archived(name: &str) -> bool {
    name.ends_with(".ndjson.zst") || name.ends_with(".manifest.json")
}

impl Bucket {
    pub(crate) fn start() -> Self {
        Self {
            server: RUNTIME.block_on(S3::start()),
        }
    }

    /// The part of a gateway's file that puts the intake log and the archive here.
    pub(crate) fn options(&self) -> String {
        self.server.section()
            + "[intake]\nlog = 's3'\nurl = 's3://hooks/intake'\n[archive]\nurl = 's3://hooks/archive'\n"
    }

    /// The objects of the intake log that wait, or were set aside.
    pub(crate) fn spooled(&self) -> Vec<String> {
        ["intake/waiting/", "intake/aside/"]
            .map(|folder| self.server.names(folder))
            .concat()
    }

    /// The names of the archive's objects and manifests.
    pub(crate) fn archive(&self) -> Vec<String> {
        self.server
            .names("archive/")
            .into_iter()
            .filter(|name| is_archived(name))
            .collect()
    }

    /// Reads again if an object was replaced meanwhile, so that its lines are not missed.
    pub(crate) fn lines(&self) -> Vec<Line> {
        loop {
            let objects = self
                .archive()
                .into_iter()
                .filter(|name| name.ends_with(".zst"));
            let objects: Option<Vec<_>> = objects
                .map(|name| Some((self.server.get(&name)?, name)))
                .collect();
            if let Some(objects) = objects {
                return objects
                    .iter()
                    .flat_map(|(bytes, name)| lines(name, bytes))
                    .collect();
            }
        }
    }

    /// The objects in which an event's content can be read.
    pub(crate) fn objects_with(&self, event: usize) -> Vec<String> {
        let is_plain = |name: &String| {
            self.server
                .get(name)
                .is_some_and(|bytes| events_in(&String::from_utf8_lossy(&bytes)).contains(&event))
        };
        let compressed = self
            .lines()
            .into_iter()
            .filter(|line| line.events.contains(&event))
            .map(|line| line.object);
        self.server
            .names("")
            .into_iter()
            .filter(is_plain)
            .chain(compressed)
            .collect()
    }
}

fn lines(object: &str, compressed: &[u8]) -> Vec<Line> {
    let text = String::from_utf8(zstd::decode_all(compressed).expect(object)).expect(object);
    let line = |text: &str| {
        let json: Value = serde_json::from_str(text).expect(object);
        let body = BASE64_STANDARD
            .decode(json["body"]["base64"].as_str().unwrap_or_default())
            .expect(object);
        let events = events_in(&format!("{text} {}", String::from_utf8_lossy(&body)));
        Line {
            id: json["id"].as_str().unwrap().parse().unwrap(),
            object: object.to_owned(),
            events,
        }
    };
    text.lines().map(line).collect()
}
