//! Detects duplicate keys along a JSON pointer, because the application may then read another value than hookgate.
//! Parsers differ in which duplicate they take, and Go's ignores case: <https://pkg.go.dev/encoding/json#Unmarshal>

use crate::fields::Cause;

/// One entry for each step of the pointer that some member answers to.
#[derive(Default)]
pub(super) struct DuplicateKeys<'de>(Vec<Step<'de>>);

struct Step<'de> {
    depth: usize,
    first: &'de str,
    differs: bool,
    /// How many members have exactly the wanted name.
    exact: usize,
}

impl<'de> DuplicateKeys<'de> {
    /// Notes a member of an object in which `wanted` is looked for. Returns whether it has exactly that name.
    pub(super) fn record(
        &mut self,
        depth: usize,
        wanted: &str,
        name: &[u8],
        value: &'de str,
    ) -> bool {
        let folded = |name: &str| name.to_uppercase().to_lowercase();
        let has_same_name = match wanted.is_ascii() && name.is_ascii() {
            true => name.eq_ignore_ascii_case(wanted.as_bytes()),
            false => std::str::from_utf8(name).is_ok_and(|name| folded(name) == folded(wanted)),
        };
        let is_exact = name == wanted.as_bytes();
        match self.0.iter_mut().find(|step| step.depth == depth) {
            _ if !has_same_name => {}
            Some(step) => {
                step.differs |= step.first != value;
                step.exact += usize::from(is_exact);
            }
            None => self.0.push(Step {
                depth,
                first: value,
                differs: false,
                exact: usize::from(is_exact),
            }),
        }
        is_exact
    }

    pub(super) fn has_repeat(&self) -> bool {
        self.0.iter().any(|step| step.exact > 1)
    }

    pub(super) fn doubt(&self) -> Option<Cause> {
        self.0.iter().find_map(|step| match step {
            Step { exact: 0, .. } => Some(Cause::OtherCase),
            Step { differs, .. } => differs.then_some(Cause::Repeated),
        })
    }
}
