//! The commands that add an event to a stream. This module does no I/O.

use std::collections::BTreeMap;
use std::time::Duration;

use redis::{Cmd, cmd};

use crate::Message;
use crate::message::joined;

/// Takes the stream and the marker as keys, then the marker's life in milliseconds and the arguments of `XADD`. Answers
/// 1 if the entry is there and marked, and 0 if it was added without a marker. After an error, nothing was added.
///
/// Redis undoes nothing when a script fails. So the marker is set last: without its entry, it would lose the event. The
/// script is sent whole each time, which leaves nothing to load again after a restart or a failover.
///
/// `WAIT` covers only the writes of its own connection, so a repeat sets the marker again. It answers 2 if that fails.
const ADD_ONCE: &str = "\
if redis.call('GET', KEYS[2]) then
  local again = redis.pcall('SET', KEYS[2], 1, 'PX', ARGV[1])
  return again.err and 2 or 1
end
local added = redis.pcall('XADD', KEYS[1], unpack(ARGV, 2))
if type(added) == 'table' and added.err then return added end
return redis.pcall('SET', KEYS[2], 1, 'PX', ARGV[1]).err and 0 or 1";

/// The field with the event's body. All others are its headers.
const BODY: &str = "body";

/// An event as the entry of a stream.
pub(super) struct StreamEntry<'a> {
    pub(super) stream: String,
    pub(super) body: &'a [u8],
    id: &'a str,
    headers: BTreeMap<&'a str, String>,
    max_length: Option<u32>,
}

impl<'a> StreamEntry<'a> {
    pub(super) fn new(message: &'a Message<'_>, stream: String, max_length: Option<u32>) -> Self {
        // Clients read an entry into a map, where the last of two fields with one name would win.
        let mut headers = joined(message.spelled_attributes());
        headers.remove(BODY);
        Self {
            stream,
            body: &message.body,
            id: &message.id,
            headers,
            max_length,
        }
    }

    /// The bytes of all fields.
    pub(super) fn size(&self) -> usize {
        self.body.len()
            + self
                .headers
                .iter()
                .map(|(name, value)| name.len() + value.len())
                .sum::<usize>()
    }

    pub(super) fn add(&self) -> Cmd {
        let mut command = cmd("XADD");
        command.arg(&self.stream);
        self.with_fields(command)
    }

    /// Adds the entry unless that was done within `key_ttl`.
    pub(super) fn add_once(&self, key_ttl: Duration) -> Cmd {
        let millis = u64::try_from(key_ttl.as_millis())
            .unwrap_or(u64::MAX)
            .max(1);
        let mut command = cmd("EVAL");
        command
            .arg(ADD_ONCE)
            .arg(2)
            .arg(&self.stream)
            .arg(marker(&self.stream, self.id))
            .arg(millis);
        self.with_fields(command)
    }

    fn with_fields(&self, mut command: Cmd) -> Cmd {
        if let Some(length) = self.max_length {
            command.arg("MAXLEN").arg(length);
        }
        command.arg("*").arg(BODY).arg(self.body);
        for (name, value) in &self.headers {
            command.arg(*name).arg(value);
        }
        command
    }
}

/// The key that says that the stream has got the message. In a cluster, a script's keys must share a slot, which
/// follows from the part of a key in braces, or else from all of it:
/// <https://redis.io/docs/latest/operate/oss_and_stack/reference/cluster-spec/#hash-tags>.
fn marker(stream: &str, id: &str) -> String {
    if stream.contains('}') {
        format!("hookgate:{stream}:{id}")
    } else {
        format!("hookgate:{{{stream}}}:{id}")
    }
}
