//! Detects response body data among outgoing HTTP/2 frames. Only such data restarts a connection's idle timeout.
//! Control frames such as pings must not, because idle clients receive them too.

/// The size of an HTTP/2 frame header: three bytes for the payload's length, one for the type, one for flags and four
/// for the stream id (RFC 9113 section 4.1).
const HEAD: usize = 9;
const DATA: u8 = 0;

/// The state of the parser that tracks outgoing HTTP/2 frames.
#[derive(Debug, Default)]
pub(super) struct Frames {
    head: [u8; HEAD],
    filled: usize,
    /// The number of bytes that remain in the current frame's payload.
    left: usize,
}

impl Frames {
    /// Processes sent bytes. Returns whether any of them belong to a response body.
    pub(super) fn follow(&mut self, mut bytes: &[u8]) -> bool {
        let mut answers = false;
        while !bytes.is_empty() {
            let wanted = if self.left > 0 {
                self.left
            } else {
                HEAD - self.filled
            };

            let (part, rest) = bytes.split_at(wanted.min(bytes.len()));
            bytes = rest;
            if self.left > 0 {
                self.left -= part.len();
                answers |= self.head[3] == DATA;
                continue;
            }
            self.head[self.filled..][..part.len()].copy_from_slice(part);
            self.filled += part.len();
            if self.filled == HEAD {
                let [high, middle, low] =
                    [self.head[0], self.head[1], self.head[2]].map(usize::from);
                (self.filled, self.left) = (0, high << 16 | middle << 8 | low);
            }
        }
        answers
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn frame(kind: u8, length: usize) -> Vec<u8> {
        let length_bytes = &(length as u32).to_be_bytes()[1..];
        [length_bytes, &[kind, 0, 0, 0, 0, 1], &vec![DATA; length]].concat()
    }

    #[test]
    fn only_data_frames_count_as_responses_however_the_bytes_are_split() {
        let [headers, settings, ping, window_update] = [1, 4, 6, 8];
        let idle = [
            frame(settings, 0),
            frame(headers, 70_000),
            frame(ping, 8),
            frame(window_update, 4),
        ]
        .concat();
        let busy = [frame(ping, 8), frame(DATA, 300), frame(ping, 8)].concat();
        for size in [1, 2, 9, 10, 17, 1000, 100_000] {
            let mut frames = Frames::default();
            let mut answers = |bytes: &[u8]| {
                bytes
                    .chunks(size)
                    .filter(|part| frames.follow(part))
                    .count()
            };
            assert_eq!(answers(&idle), 0, "{size}");
            assert!(answers(&busy) > 0, "{size}");
            assert_eq!(answers(&idle), 0, "{size}: again");
        }
    }
}
