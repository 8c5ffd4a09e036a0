//! Finds the loop in which a script was stopped.
//!
//! The engine knows the lines of calls and operators, but not of jumps. For `while (true) {}` it names the last such
//! line before the loop. This reads on from there. It only affects a message, so it does not tell strings from code.

/// The line of the loop that follows the line `stopped` in the same function and loop, or else `stopped`. Without
/// `stopped`, the line of the script's only loop.
pub(super) fn line(script: &str, stopped: Option<usize>) -> Option<usize> {
    let lines = (1..).zip(
        script
            .lines()
            .map(|line| line.split("//").next().unwrap_or_default()),
    );
    let Some(stopped) = stopped else {
        let mut loops = lines.filter(|(_, code)| has_loop(code));
        return loops
            .next()
            .filter(|_| loops.next().is_none())
            .map(|(number, _)| number);
    };

    // The lines of the braces that are open.
    let mut open = Vec::new();
    for (number, code) in lines {
        if number >= stopped && has_loop(code) {
            return Some(number);
        }

        for brace in code.matches(['{', '}']) {
            if brace == "{" {
                open.push((number, code));
            } else if let Some((first, opening)) = open.pop()
                && (first..=number).contains(&stopped)
                && first < number
                && (has_loop(opening) || opening.contains("=>") || opening.contains("function"))
            {
                return Some(stopped);
            }
        }
    }
    Some(stopped)
}

fn has_loop(code: &str) -> bool {
    let begins = |keyword: &str, next: char| {
        code.match_indices(keyword).any(|(at, _)| {
            !code[..at].ends_with(|c: char| c.is_alphanumeric() || c == '.' || c == '_')
                && code[at + keyword.len()..].trim_start().starts_with(next)
        })
    };
    begins("while", '(') || begins("for", '(') || begins("do", '{')
}
