use super::*;

#[test]
fn the_function_is_found_however_it_is_written() {
    for text in [
        "event => ({ body: 'export é' });  // end",
        "function (event) { return { body: 'export é' } }",
        "function toSlack(event) { return { body: 'export é' } }",
        "function word() { return 'export é' }\nasync event => ({ body: await word() })",
        "\u{feff}// export default\r\n/** é */ export default function named() {\r\n return { body: 'export é' } }\r\n",
        "const word = 'export é'; export const other = 1; export default () => ({ body: word });",
        "#!/usr/bin/env node\nvar a = () => ({ body: 'export é' });\nexport {\n  a as default\n};",
        "export function transform() { return { body: 'export é' } }",
        "module.exports = function () { return { body: 'export é' } }",
    ] {
        assert_eq!(sent(&script(text), json("{}")), "export é", "{text}");
    }
}

#[test]
fn invalid_script_fails_to_compile_with_its_line_and_a_fix() {
    for (text, start, advice) in [
        (
            "function (event) {\n  return { body: 1 + }\n}",
            "a.js, line 2: SyntaxError",
            "'}'",
        ),
        (
            "export default\nevent => {\n  return {}\n",
            "a.js, line 3: SyntaxError",
            "close each bracket",
        ),
        (
            "const a = 1;\n42\n",
            "a.js, line 2: this is no function",
            "export default",
        ),
        ("", "a.js, line 1: this is no function", "event =>"),
        (
            "import a from 'a';\nexport default a",
            "a.js, line 1: ",
            "bundle it",
        ),
        (
            "\nmodule.exports = require('a')",
            "a.js, line 2: ",
            "bundle it",
        ),
        (
            "export default (event: Event) => event",
            "a.js, line 1: ",
            "TypeScript",
        ),
        (
            "return { body: event.body }",
            "a.js, line 1: ",
            "(event, env) =>",
        ),
        (
            "addHandler('transform', request => request)",
            "a.js, line 1: ",
            "Hookdeck",
        ),
    ] {
        let error = compile(text, LIMITS).err().expect(text).text;
        assert!(
            error.starts_with(start) && error.contains(advice),
            "{text}: {error}"
        );
    }
}
