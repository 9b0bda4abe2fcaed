//! The order of directories that `ARCHITECTURE.md` describes: each imports only from those before it.

use std::fs;
use std::path::{Path, PathBuf};

const ROOT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/..");

/// The source directory of each crate in the table, with its directories in order.
fn documented_layers() -> Vec<(PathBuf, Vec<String>)> {
    let text = fs::read_to_string(format!("{ROOT}/ARCHITECTURE.md")).unwrap();
    let (_, table) = text.split_once("| Crate | Directories |\n|---|---|\n").unwrap();
    let row = |row: &str| {
        let (link, directories) = row.split_once("](").unwrap().1.split_once(')').unwrap();
        let parent = Path::new(ROOT).join(link).parent().unwrap().to_owned();
        let source = if parent.ends_with("src") { parent } else { parent.join("src") };
        (source, directories.split('`').skip(1).step_by(2).map(str::to_owned).collect())
    };
    table.lines().take_while(|line| line.starts_with('|')).map(row).collect()
}

fn files(directory: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(directory).unwrap().map(|entry| entry.unwrap().path());
    entries.flat_map(|path| if path.is_dir() { files(&path) } else { vec![path] }).collect()
}

fn code(file: &Path) -> String {
    let text = fs::read_to_string(file).unwrap_or_default();
    let product = text.split("#[cfg(test)]\nmod tests {").next().unwrap();
    product.lines().filter(|line| !line.trim_start().starts_with("//")).collect::<Vec<_>>().join("\n")
}

fn words(text: &str) -> impl Iterator<Item = &str> {
    text.split(|it: char| !it.is_alphanumeric() && it != '_').filter(|word| !word.is_empty())
}

/// The top-level modules that a file uses, also through the re-exports of the crate's `root`. Tests are exempt.
fn imports(file: &Path, root: &str) -> Vec<String> {
    if file.components().rev().take(2).any(|it| it.as_os_str() == "tests" || it.as_os_str() == "tests.rs") {
        return Vec::new();
    }
    let exports = || root.split("pub use ").skip(1).map(|export| export.split(';').next().unwrap());
    let module = |name: &str| {
        let export = exports().find(|export| words(export.rsplit("::").next().unwrap()).any(|it| it == name));
        words(export.unwrap_or(name))
            .find(|&word| word != "crate" && word != "self")
            .unwrap_or(name)
            .to_owned()
    };
    let mut imports = Vec::new();
    for path in code(file).split("crate::").skip(1) {
        let group = path.strip_prefix('{').map(|group| group.split(';').next().unwrap().split(','));
        let paths = group.map_or_else(|| vec![path], Iterator::collect);
        imports.extend(paths.into_iter().filter_map(|path| words(path).next()).map(module));
    }
    imports
}

#[test]
fn a_directory_imports_only_from_those_before_it() {
    let (crates, mut violations) = (documented_layers(), Vec::new());
    assert!(crates.len() >= 4, "{crates:?}");
    for (source, layers) in crates {
        let root = code(&source.join("lib.rs"));
        for (index, layer) in layers.iter().enumerate() {
            for file in files(&source.join(layer)) {
                let later =
                    imports(&file, &root).into_iter().filter(|import| layers[index + 1..].contains(import));
                violations.extend(later.map(|import| format!("{} imports {import}", file.display())));
            }
        }
    }
    assert!(violations.is_empty(), "{violations:#?}");
}

#[test]
fn every_directory_has_a_place_in_the_order() {
    for (source, layers) in documented_layers() {
        for entry in fs::read_dir(&source).unwrap().map(Result::unwrap).filter(|it| it.path().is_dir()) {
            let name = entry.file_name().into_string().unwrap();
            assert!(layers.contains(&name), "add {} to ARCHITECTURE.md", entry.path().display());
        }
    }
}

#[test]
fn the_files_of_the_c_binding_import_each_other_without_a_cycle() {
    let source = Path::new(ROOT).join("bindings/c/src");
    let module = |file: PathBuf| {
        let name = file.file_stem().unwrap().to_str().unwrap().to_owned();
        // Unlike `imports`, this includes the tests of a file.
        let text = fs::read_to_string(&file).unwrap();
        let paths = text.split("crate::").skip(1);
        let used = paths.flat_map(|path| words(path.split([':', ';']).next().unwrap()).map(str::to_owned));
        (name, used.collect::<Vec<_>>())
    };
    let mut left: Vec<_> = files(&source).into_iter().map(module).collect();
    // Remove the files that import no remaining one, until only cycles and their importers are left.
    while let Some(index) =
        left.iter().position(|(_, used)| left.iter().all(|(name, _)| !used.contains(name)))
    {
        left.swap_remove(index);
    }
    assert!(left.is_empty(), "{:?}", left.iter().map(|(name, _)| name).collect::<Vec<_>>());
}
