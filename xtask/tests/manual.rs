//! Each block of commands or code in the manual has a test that reads it from its page.
#![allow(clippy::unwrap_used, clippy::panic)]

use std::fs;
use std::path::{Path, PathBuf};

/// Tests that take every block in a language from a page: the page, the languages, the test.
const WHOLE: [(&str, &[&str], &str); 15] = [
    ("README.md", &["python"], "bindings/python/tests/test_docs.py"),
    ("docs/alerts.md", &["sh"], "cli/tests/manual.rs"),
    ("docs/c.md", &["c"], "bindings/c/tests/c/documents.rs"),
    ("docs/cli.md", &["sh", "json"], "cli/tests/manual.rs"),
    ("docs/cluster.md", &["toml"], "cli/tests/manual.rs"),
    ("docs/fencing.md", &["python"], "bindings/python/tests/test_docs.py"),
    ("docs/fencing.md", &["sql", "lua"], "bindings/python/tests/test_fencing_docs.py"),
    ("docs/fencing.md", &["ts"], "tests/fencing/node/fencing.test.mjs"),
    ("docs/languages.md", &["ruby"], "bindings/uniffi/ruby/test/test_docs.rb"),
    ("docs/node.md", &["js", "ts"], "bindings/node/test/docs.test.mjs"),
    ("docs/python.md", &["python"], "bindings/python/tests/test_docs.py"),
    ("docs/python.md", &["toml"], "bindings/python/tests/test_testing.py"),
    ("docs/sizing.md", &["python"], "bindings/python/tests/test_docs.py"),
    ("docs/testing.md", &["js"], "bindings/node/test/support.mjs"),
    ("docs/testing.md", &["python"], "bindings/python/tests/test_testing.py"),
];

struct Block {
    page: String,
    language: String,
    text: String,
}

fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("..")
}

fn read(file: &str) -> String {
    fs::read_to_string(root().join(file)).unwrap_or_else(|error| panic!("{file}: {error}"))
}

fn files(folder: &str, ending: &str) -> Vec<String> {
    let entries = fs::read_dir(root().join(folder)).unwrap();
    let names = entries.map(|entry| format!("{folder}/{}", entry.unwrap().file_name().display()));
    names.filter(|name| name.ends_with(ending)).collect()
}

fn blocks() -> Vec<Block> {
    let mut blocks = Vec::new();
    for page in files("docs", ".md").into_iter().chain(["README.md".to_owned()]) {
        for block in read(&page).split("```").skip(1).step_by(2) {
            let (language, text) = block.split_once('\n').unwrap();
            blocks.push(Block { page: page.clone(), language: language.to_owned(), text: text.to_owned() });
        }
    }
    blocks
}

/// How a test asks for one block: the first of a page in a language in which these words stand.
#[derive(Debug)]
struct Choice {
    page: String,
    language: String,
    words: String,
}

impl Choice {
    fn new(page: &str, language: &str, words: &str) -> Self {
        Self { page: page.to_owned(), language: language.to_owned(), words: words.to_owned() }
    }

    fn fits(&self, block: &Block) -> bool {
        block.page == self.page && block.language == self.language && block.text.contains(&self.words)
    }
}

/// The calls of the functions of `tests/manual/blocks.sh`.
fn choice_in_shell(line: &str) -> Option<Choice> {
    let (before, rest) = line.split_once(".md ")?;
    let mut before = before.rsplit([' ', '(']);
    let page = format!("{}.md", before.next()?);
    let (language, rest) = match before.next()? {
        "block" => rest.split_once(' ')?,
        "follow" | "serve" | "start" => ("sh", rest),
        _ => return None,
    };
    let words = rest.strip_prefix('"').map_or(rest.split(' '), |quoted| quoted.split('"')).next()?;
    (!line.trim_start().starts_with('#')).then(|| Choice::new(&page, language, words))
}

/// The calls of `block`, each for the page that was named last.
fn choices_in_rust(source: &str) -> Vec<Choice> {
    let quoted = |text| str::split(text, '"').skip(1).step_by(2);
    let (mut page, mut choices) = ("", Vec::new());
    for line in source.lines() {
        page = quoted(line).find(|text| text.ends_with(".md")).unwrap_or(page);
        for arguments in line.split("block(").skip(1).filter_map(|call| call.split(')').next()) {
            choices.extend(
                quoted(arguments).filter(|&text| text != page).map(|words| Choice::new(page, "sh", words)),
            );
        }
    }
    choices
}

#[test]
fn no_block_is_without_a_test_and_no_test_without_its_block() {
    let mut choices = choices_in_rust(&read("cli/tests/manual.rs"));
    for script in [files("tests/manual", ".sh"), files("deploy/debian", ".sh")].concat() {
        choices.extend(read(&script).lines().filter_map(choice_in_shell));
    }
    // It is what runs this test.
    choices.push(Choice::new("README.md", "sh", "cargo xtask test"));

    let blocks = blocks();
    let find = |choice: &Choice| {
        blocks
            .iter()
            .position(|block| choice.fits(block))
            .unwrap_or_else(|| panic!("no block for {choice:?}"))
    };
    let chosen = choices.iter().map(find).collect::<Vec<_>>();
    let mut untested = Vec::new();
    for (number, Block { page, language, text }) in blocks.iter().enumerate() {
        let taken_whole =
            WHOLE.iter().any(|(of, languages, _)| of == page && languages.contains(&language.as_str()));
        // A block of `text` is a drawing or a synopsis.
        if language != "text" && !taken_whole && !chosen.contains(&number) {
            untested.push(format!("{page}:\n{text}"));
        }
    }
    assert!(untested.is_empty(), "no test runs these (see CONTRIBUTING.md):\n\n{}", untested.join("\n"));
}

#[test]
fn tests_of_whole_pages_name_their_page() {
    for (page, _, test) in WHOLE {
        assert!(read(test).contains(page.trim_start_matches("docs/")), "{test} does not read {page}");
    }
}
