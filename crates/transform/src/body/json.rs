//! Two questions about JSON text that are answered faster than it is parsed.

/// False if JavaScript surely writes each number of `json` as it stands there. That holds for up to 15 digits without
/// an exponent, unless zeros or the sign of zero would be dropped.
pub(super) fn has_odd_number(json: &[u8]) -> bool {
    Tokens(json).filter(|token| is_number(token)).any(|number| {
        let digits = number.strip_prefix(b"-").unwrap_or(number);
        digits.len() > 15
            || number == b"-0"
            || digits.starts_with(b"0.000000")
            || digits.iter().any(|byte| matches!(byte, b'e' | b'E'))
            || (digits.ends_with(b"0") && digits.contains(&b'.'))
    })
}

/// Whether two texts of valid JSON differ only in white space and in how strings are escaped.
pub(super) fn is_same(first: &[u8], second: &[u8]) -> bool {
    let string = |token| serde_json::from_slice::<String>(token).ok();
    let mut others = Tokens(second);
    Tokens(first).all(|token| {
        others.next().is_some_and(|other| token == other || string(token).is_some_and(|it| Some(it) == string(other)))
    }) && others.next().is_none()
}

fn is_number(token: &[u8]) -> bool {
    matches!(token, [b'-' | b'0'..=b'9', ..])
}

/// Strings with their quotes, numbers, and every other byte but white space.
struct Tokens<'j>(&'j [u8]);

impl<'j> Iterator for Tokens<'j> {
    type Item = &'j [u8];

    fn next(&mut self) -> Option<&'j [u8]> {
        let rest = self.0.trim_ascii_start();
        let mut end = 1;
        if *rest.first()? == b'"' {
            loop {
                let tail = rest.get(end..).unwrap_or_default();
                let found = tail.iter().position(|byte| matches!(byte, b'"' | b'\\'));
                end += found.map_or(tail.len(), |at| at + 1);
                if found.is_none_or(|at| tail[at] == b'"') {
                    break;
                }
                end += 1;
            }
        } else if is_number(rest) {
            end = rest.iter().take_while(|byte| matches!(byte, b'0'..=b'9' | b'-' | b'+' | b'.' | b'e' | b'E')).count();
        }
        let (token, rest) = rest.split_at(end.min(rest.len()));
        self.0 = rest;
        Some(token)
    }
}
