//! Checks that the modules of each crate have no import cycles.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};

use syn::visit::{self, Visit};
use syn::{Attribute, Item, ItemMod, ItemUse, Macro, MetaList, UseTree, Visibility};

/// The root files of the checked crates.
const ROOTS: &[&str] = &[
    "bindings/c/src/lib.rs",
    "bindings/node/src/lib.rs",
    "bindings/python/src/lib.rs",
    "bindings/uniffi/src/lib.rs",
    "cli/src/main.rs",
    "client-core/src/lib.rs",
    "common/inputs/src/lib.rs",
    "protocol/src/lib.rs",
    "server/cluster/src/lib.rs",
    "server/engine/src/lib.rs",
    "server/peer/src/lib.rs",
    "server/src/lib.rs",
    "server/src/main.rs",
    "tests/application/src/main.rs",
    "tests/history/src/lib.rs",
    "tests/simulation/kernel/src/lib.rs",
    "tests/simulation/src/lib.rs",
    "common/timers/src/lib.rs",
    "xtask/src/main.rs",
];

/// A module's path from its crate root; empty for the root itself.
type Module = Vec<String>;

#[test]
fn there_are_no_import_cycles() {
    let workspace = Path::new(env!("CARGO_MANIFEST_DIR")).join("..");
    let cycles: Vec<String> = ROOTS
        .iter()
        .flat_map(|root| {
            let cycles = cycles(&files(&workspace.join(root)));
            cycles.into_iter().map(move |cycle| format!("{root}: {cycle}"))
        })
        .collect();
    assert!(cycles.is_empty(), "files that import each other:\n{}", cycles.join("\n"));
}

/// Maps each module of a crate to the other modules that it imports.
fn files(root: &Path) -> BTreeMap<Module, BTreeSet<Module>> {
    let mut sources = BTreeMap::new();
    read(root, root.parent().unwrap(), Vec::new(), &mut sources);
    let modules: BTreeSet<Module> = sources.keys().cloned().collect();
    let import = |(module, source): (Module, syn::File)| {
        let mut paths = Paths { at: module.clone(), found: Vec::new() };
        paths.visit_file(&source);
        let used = paths.found.into_iter().filter_map(|path| {
            // The remaining segments name items.
            (0..=path.len()).rev().find_map(|end| modules.get(&path[..end]).cloned())
        });
        let used = used.filter(|used| *used != module).collect();
        (module, used)
    };
    sources.into_iter().map(import).collect()
}

/// Parses a file and its submodules, which are in `directory`.
fn read(file: &Path, directory: &Path, module: Module, sources: &mut BTreeMap<Module, syn::File>) {
    let text = fs::read_to_string(file).unwrap_or_else(|error| panic!("{}: {error}", file.display()));
    let source = syn::parse_file(&text).unwrap_or_else(|error| panic!("{}: {error}", file.display()));
    for item in &source.items {
        let Item::Mod(ItemMod { ident, content: None, attrs, .. }) = item else { continue };
        if is_test(attrs) {
            continue;
        }
        let name = ident.to_string();
        let below = directory.join(&name);
        let candidates: [PathBuf; 2] = [directory.join(format!("{name}.rs")), below.join("mod.rs")];
        let path =
            candidates.iter().find(|path| path.exists()).unwrap_or_else(|| panic!("no file for {name}"));
        read(path, &below, [&module[..], &[name]].concat(), sources);
    }
    sources.insert(module, source);
}

fn is_test(attributes: &[Attribute]) -> bool {
    attributes.iter().any(|attribute| {
        let words = attribute.meta.require_list().map(|list| list.tokens.to_string());
        attribute.path().is_ident("cfg") && words.is_ok_and(|words| words == "test")
    })
}

/// Collects the paths in a file that refer to its own crate.
struct Paths {
    at: Module,
    found: Vec<Module>,
}

impl Paths {
    fn record(&mut self, path: &[String]) {
        let parents = path.iter().take_while(|name| *name == "super").count();
        let absolute = match path.first().map(String::as_str) {
            Some("crate") => path[1..].to_vec(),
            Some("self") => [&self.at[..], &path[1..]].concat(),
            Some("super") => {
                let above = self.at.len().saturating_sub(parents);
                [&self.at[..above], &path[parents..]].concat()
            }
            // A submodule. Paths into other crates match no module and are dropped later.
            _ => [&self.at[..], path].concat(),
        };
        self.found.push(absolute);
    }

    /// Macro and attribute arguments have their own syntax, so this scans their tokens for paths.
    fn record_tokens(&mut self, tokens: &str) {
        let tokens = tokens.replace(" :: ", "::");
        let words = tokens.split(|letter: char| !letter.is_alphanumeric() && !['_', ':'].contains(&letter));
        for path in words.filter(|word| word.contains("::")) {
            let names: Vec<String> = path.split("::").map(str::to_owned).collect();
            self.record(&names);
        }
    }

    fn record_tree(&mut self, before: &[String], tree: &UseTree) {
        let with = |name: &syn::Ident| [before, &[name.to_string()]].concat();
        match tree {
            UseTree::Path(path) => self.record_tree(&with(&path.ident), &path.tree),
            UseTree::Name(name) => self.record(&with(&name.ident)),
            UseTree::Rename(rename) => self.record(&with(&rename.ident)),
            UseTree::Glob(_) => self.record(before),
            UseTree::Group(group) => group.items.iter().for_each(|tree| self.record_tree(before, tree)),
        }
    }
}

impl<'ast> Visit<'ast> for Paths {
    fn visit_item_mod(&mut self, module: &'ast ItemMod) {
        if !is_test(&module.attrs) && module.content.is_some() {
            self.at.push(module.ident.to_string());
            visit::visit_item_mod(self, module);
            self.at.pop();
        }
    }

    fn visit_item_use(&mut self, item: &'ast ItemUse) {
        if !is_test(&item.attrs) {
            self.record_tree(&[], &item.tree);
        }
    }

    fn visit_path(&mut self, path: &'ast syn::Path) {
        let names: Vec<String> = path.segments.iter().map(|segment| segment.ident.to_string()).collect();
        if names.len() > 1 {
            self.record(&names);
        }
        visit::visit_path(self, path);
    }

    fn visit_macro(&mut self, call: &'ast Macro) {
        self.record_tokens(&call.tokens.to_string());
    }

    fn visit_meta_list(&mut self, attribute: &'ast MetaList) {
        self.record_tokens(&attribute.tokens.to_string());
    }

    fn visit_visibility(&mut self, _: &'ast Visibility) {}
}

/// Describes each strongly connected group of modules, with the imports inside it.
fn cycles(imports: &BTreeMap<Module, BTreeSet<Module>>) -> Vec<String> {
    let reached: BTreeMap<&Module, BTreeSet<&Module>> =
        imports.keys().map(|module| (module, reach(imports, module))).collect();
    let mut groups: BTreeSet<Vec<&Module>> = BTreeSet::new();
    for (&module, others) in &reached {
        let back = |other: &&&Module| reached[**other].contains(module);
        let group: Vec<&Module> = others.iter().filter(back).copied().collect();
        if !group.is_empty() {
            groups.insert(group);
        }
    }
    let describe = |group: Vec<&Module>| {
        let inside = |module: &&Module| {
            let used = imports[*module].iter().filter(|used| group.contains(used));
            format!("\n  {} uses {}", name(module), used.map(name).collect::<Vec<_>>().join(", "))
        };
        group.iter().map(inside).collect::<String>()
    };
    groups.into_iter().map(describe).collect()
}

fn reach<'a>(imports: &'a BTreeMap<Module, BTreeSet<Module>>, from: &Module) -> BTreeSet<&'a Module> {
    let mut reached = BTreeSet::new();
    let mut next: Vec<&Module> = imports[from].iter().collect();
    while let Some(module) = next.pop() {
        if reached.insert(module) {
            next.extend(&imports[module]);
        }
    }
    reached
}

fn name(module: &Module) -> String {
    if module.is_empty() { "the root".to_owned() } else { module.join("::") }
}
