//! Tests that the modules of `src/` form layers. A module may import only modules that are listed below it in the
//! source map of `docs/ARCHITECTURE.md`. This rules out cycles, so a change can affect only higher layers.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

/// The source map's modules, from the top layer to the lowest.
fn layers() -> Vec<String> {
    let page = fs::read_to_string(root().join("docs/ARCHITECTURE.md")).unwrap();
    let map = page.split_once("\nsrc/\n").expect("the source map has src/").1;
    let entries = map.lines().map_while(|line| line.strip_prefix("  ")).filter(|line| !line.starts_with(' '));
    let names = entries.filter_map(|line| line.split_whitespace().next());
    names.map(|name| name.trim_end_matches('/').trim_end_matches(".rs").to_owned()).collect()
}

fn root() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR"))
}

/// Returns a module's source without comments, and the submodules that it declares. Test code is left out, because
/// tests may use any layer. The engine's model-based test, for example, uses all of them.
fn read(file: &Path) -> (String, Vec<String>) {
    let (mut code, mut children, mut is_test) = (String::new(), Vec::new(), false);
    let source = fs::read_to_string(file).unwrap_or_else(|error| panic!("{}: {error}", file.display()));
    for line in source.lines().filter(|line| !line.trim_start().starts_with("//")) {
        let declared = line.split_once("mod ").filter(|(before, _)| before.is_empty() || before.starts_with("pub"));
        match declared.map(|(_, name)| name) {
            // Stop at the inline test module, which is always the last item in a file.
            Some(name) if is_test && name.ends_with('{') => break,
            Some(name) if !is_test => children.extend(name.strip_suffix(';').map(str::to_owned)),
            _ => {}
        }
        is_test = line.starts_with("#[cfg(") && line.contains("test") || is_test && line.starts_with("#[");
        code.push_str(line);
        code.push('\n');
    }
    (code, children)
}

/// Returns the first segment after `crate::` of each path, such as `a` and `d` in `crate::{a::{b, c}, d}`.
fn imports(code: &str) -> BTreeSet<String> {
    let mut names = BTreeSet::new();
    for path in code.split("crate::").skip(1) {
        let (mut depth, mut name, mut is_read) = (0, String::new(), false);
        for c in path.chars() {
            match c {
                '{' => depth += 1,
                '}' => depth -= 1,
                ',' if depth == 1 => {
                    names.insert(std::mem::take(&mut name));
                    is_read = false;
                }
                _ if c.is_alphanumeric() || c == '_' => name.extend((!is_read && depth <= 1).then_some(c)),
                _ => is_read |= !name.is_empty(),
            }
            if depth == 0 && (is_read || c == '}') {
                break;
            }
        }
        names.insert(name);
    }
    names.remove("");
    names
}

/// Calls `seen` with the path and source of a module and of each submodule. `depth` is the number of `super::` segments
/// needed to reach the crate root.
fn visit(folder: &Path, name: &str, depth: usize, seen: &mut impl FnMut(PathBuf, String)) {
    let inside = folder.join(name);
    let file = [inside.with_extension("rs"), inside.join("mod.rs")].into_iter().find(|file| file.exists());
    let file = file.unwrap_or_else(|| panic!("the module {} has no file", inside.display()));
    let (code, children) = read(&file);
    seen(file.strip_prefix(root()).unwrap().to_owned(), code.replace(&"super::".repeat(depth), "crate::"));
    for child in children {
        visit(&inside, &child, depth + 1, seen);
    }
}

#[test]
fn every_module_imports_only_modules_of_lower_layers() {
    let layers = layers();
    let (library, modules) = read(&root().join("src/lib.rs"));
    let place = |module: &str| layers.iter().position(|layer| layer == module);
    let mut faults = Vec::new();
    for module in &modules {
        let Some(own) = place(module) else {
            faults.push(format!(
                "the source map of docs/ARCHITECTURE.md lacks the module `{module}`: add it to its layer"
            ));
            continue;
        };
        visit(&root().join("src"), module, 1, &mut |file, code| {
            for import in imports(&code) {
                // If the import is a re-export from `lib.rs`, attribute it to the module that defines it.
                let exports = library.split("pub use ").skip(1).filter_map(|export| export.split_once(';'));
                let words = |text: &str| text.split(|c: char| !c.is_alphanumeric()).any(|word| word == import);
                let exported = exports.map(|(export, _)| export).find(|export| words(export));
                let from = exported.and_then(|export| export.split("::").next()).unwrap_or(&import);
                if from != module && place(from).is_some_and(|place| place < own) {
                    faults.push(format!(
                        "{} imports `crate::{import}`, but `{from}` is above `{module}` in docs/ARCHITECTURE.md: move the \
                         item down",
                        file.display()
                    ));
                }
            }
        });
    }
    assert!(faults.is_empty(), "\n{}", faults.join("\n"));
}

#[test]
fn grouped_imports_are_read_by_their_first_names() {
    let code = "use crate::{Error, a::{b, c::{d}}, e as f};\nfn g() -> crate::h::I { crate::j::k() }";
    assert_eq!(imports(code).into_iter().collect::<Vec<_>>(), ["Error", "a", "e", "h", "j"]);
}

#[test]
fn every_file_that_the_architecture_and_design_pages_name_exists() {
    for page in ["docs/ARCHITECTURE.md", "docs/DESIGN.md"] {
        let text = fs::read_to_string(root().join(page)).unwrap();
        let words = text.split(|c: char| !c.is_alphanumeric() && !"_/.".contains(c));
        let files = words.filter(|word| word.contains('/') && (word.ends_with(".rs") || word.ends_with(".sql")));
        let exists = |file: &str| root().join(file).exists() || root().join("src").join(file).exists();
        assert_eq!(files.filter(|file| !exists(file)).collect::<Vec<_>>(), [""; 0], "{page}");
    }
}
