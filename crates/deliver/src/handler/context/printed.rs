//! What a local command prints during an attempt.

use std::collections::VecDeque;
use std::fmt;
use std::process::ExitStatus;
use std::sync::Mutex;

use hookgate_base::locked;
use hookgate_store::sql::storable;

/// How many bytes are kept. They are the last ones, because that is where a program says why it failed.
const MAX_OUTPUT_BYTES: usize = 16 * 1024;

/// The end of a command's output. It belongs to the attempt's context, so it is still there after a timeout.
#[derive(Default)]
pub struct Printed(Mutex<Tail>);

#[derive(Default)]
struct Tail {
    bytes: VecDeque<u8>,
    left_out: usize,
    exit: Option<ExitStatus>,
}

impl Printed {
    /// Appends a piece of standard output or standard error.
    pub fn push(&self, piece: &[u8]) {
        let mut tail = locked(&self.0);
        let (early, piece) = piece.split_at(piece.len().saturating_sub(MAX_OUTPUT_BYTES));
        let excess = (tail.bytes.len() + piece.len()).saturating_sub(MAX_OUTPUT_BYTES);
        tail.bytes.drain(..excess);
        tail.bytes.extend(piece);
        tail.left_out = tail.left_out.saturating_add(excess + early.len());
    }

    /// Records how the command has failed.
    pub fn set_exit(&self, exit: ExitStatus) {
        locked(&self.0).exit = Some(exit);
    }

    pub(crate) fn exit(&self) -> Option<ExitStatus> {
        locked(&self.0).exit
    }

    /// The output as text that Postgres can store, or `None` if there is none. What is not UTF-8 becomes U+FFFD.
    pub fn text(&self) -> Option<String> {
        let mut tail = locked(&self.0);
        let Tail {
            bytes, left_out, ..
        } = &mut *tail;
        let bytes = &*bytes.make_contiguous();
        let text = |bytes: &[u8]| storable(&String::from_utf8_lossy(bytes), usize::MAX);
        if *left_out == 0 {
            return (!bytes.is_empty()).then(|| text(bytes));
        }

        // The cut may have split a character.
        let split = bytes
            .iter()
            .take(3)
            .take_while(|byte| **byte & 0xc0 == 0x80)
            .count();
        Some(format!(
            "[{} earlier bytes are left out]\n{}",
            left_out.saturating_add(split),
            text(&bytes[split..])
        ))
    }
}

/// Leaves out the output, which may quote the payload.
impl fmt::Debug for Printed {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Printed").finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn text_of(pieces: &[&[u8]]) -> Option<String> {
        let printed = Printed::default();
        for piece in pieces {
            printed.push(piece);
        }
        printed.text()
    }

    #[test]
    fn nul_and_invalid_utf_8_in_output_are_replaced() {
        assert_eq!(text_of(&[b""]), None);
        assert_eq!(
            text_of(&[b"a\0\xff\xc3", b"\xa9"]).as_deref(),
            Some("a\u{2400}\u{fffd}é")
        );
    }

    #[test]
    fn oversized_output_keeps_its_tail_and_is_cut_at_a_character_boundary() {
        let long = "é".repeat(MAX_OUTPUT_BYTES);
        let expected = format!(
            "[{} earlier bytes are left out]\n{}!",
            MAX_OUTPUT_BYTES + 5,
            "é".repeat(MAX_OUTPUT_BYTES / 2 - 1)
        );
        assert_eq!(text_of(&[b"abc", long.as_bytes(), b"!"]), Some(expected));
    }
}
