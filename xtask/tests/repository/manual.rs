//! Checks that every code block in the manual has a test that reads it from its page.

use std::fs;
use std::path::{Path, PathBuf};

/// Tests that run every block of some languages on a page: the page, the languages and the test.
const WHOLE: &[(&str, &[&str], &str)] = &[
    ("README.md", &["python"], "bindings/python/tests/test_docs.py"),
    ("docs/alerts.md", &["sh"], "cli/tests/cli/manual.rs"),
    ("docs/c.md", &["c"], "bindings/c/tests/c/documents.rs"),
    ("docs/cli.md", &["sh", "json"], "cli/tests/cli/manual.rs"),
    ("docs/cluster.md", &["toml"], "cli/tests/cli/manual.rs"),
    ("docs/fencing.md", &["python"], "bindings/python/tests/test_docs.py"),
    ("docs/fencing.md", &["sql", "lua"], "bindings/python/tests/test_fencing_docs.py"),
    ("docs/fencing.md", &["ts"], "tests/fencing/node/fencing.test.mjs"),
    ("docs/go.md", &["go", "sh"], "bindings/go/internal/installation/installation_test.go"),
    ("docs/go-integrations.md", &["go"], "bindings/go/fencing/drivertest/example_test.go"),
    (
        "docs/java.md",
        &["java", "xml"],
        "bindings/java/tests/src/test/java/io/github/ticketinglock/DocsTest.java",
    ),
    (
        "docs/java-integrations.md",
        &["java"],
        "bindings/java/fencing/src/test/java/io/github/ticketinglock/fencing/FencingTest.java",
    ),
    (
        "docs/java-integrations.md",
        &["java"],
        "bindings/java/spring-boot-starter/src/test/java/io/github/ticketinglock/spring/PackagedApplicationTest.java",
    ),
    (
        "docs/kotlin.md",
        &["kotlin"],
        "bindings/java/kotlin/src/test/kotlin/io/github/ticketinglock/coroutines/ManualTest.kt",
    ),
    ("docs/ruby.md", &["ruby"], "bindings/uniffi/ruby/test/test_docs.rb"),
    ("docs/node.md", &["js", "ts"], "bindings/node/test/docs.test.mjs"),
    ("docs/python.md", &["python"], "bindings/python/tests/test_docs.py"),
    ("docs/python.md", &["toml"], "bindings/python/tests/test_testing.py"),
    ("docs/recipes.md", &["python"], "bindings/python/tests/test_docs.py"),
    ("docs/sizing.md", &["python"], "bindings/python/tests/test_docs.py"),
    ("docs/testing.md", &["js"], "bindings/node/test/support.mjs"),
    ("docs/testing.md", &["python"], "bindings/python/tests/test_testing.py"),
    ("docs/tutorial.md", &["sh"], "cli/tests/cli/manual.rs"),
];

/// The guides, each with the file in tests/application that it shows. The application test runs those files.
const SERVICES: [(&str, &str); 10] = [
    ("docs/c.md", "c/service.c"),
    ("docs/cli.md", "cli/service.sh"),
    ("docs/go.md", "go/service.go"),
    ("docs/java.md", "java/Service.java"),
    ("docs/kotlin.md", "kotlin/Service.kt"),
    ("docs/ruby.md", "ruby/service.rb"),
    ("docs/node.md", "node/service.mjs"),
    ("docs/python.md", "python-asyncio/service.py"),
    ("docs/python.md", "python-threads/service.py"),
    ("docs/rust.md", "rust/service.rs"),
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

fn files(directory: &str, suffix: &str) -> Vec<String> {
    let entries = fs::read_dir(root().join(directory)).unwrap();
    let names = entries.map(|entry| format!("{directory}/{}", entry.unwrap().file_name().display()));
    names.filter(|name| name.ends_with(suffix)).collect()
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

/// The index of the block that is identical to a service file.
fn service_block(blocks: &[Block], (page, file): (&str, &str)) -> Option<usize> {
    let source = read(&format!("tests/application/{file}"));
    blocks.iter().position(|block| block.page == page && block.text == source)
}

/// Selects the first block on a page that has this language and contains these words.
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

    fn matches(&self, block: &Block) -> bool {
        block.page == self.page && block.language == self.language && block.text.contains(&self.words)
    }
}

/// Parses a call to a function of `tests/manual/blocks.sh`.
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

/// Parses the calls to `block`. Each refers to the most recently named page.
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
fn every_block_has_a_test_and_every_test_has_its_block() {
    let mut choices = choices_in_rust(&read("cli/tests/cli/manual.rs"));
    for script in [files("tests/manual", ".sh"), files("deploy/debian", ".sh")].concat() {
        choices.extend(read(&script).lines().filter_map(choice_in_shell));
    }
    // The first is run by examples/demo/tests, and the second runs this test.
    choices.extend(["cargo run", "cargo test"].map(|command| Choice::new("README.md", "sh", command)));

    let blocks = blocks();
    let find = |choice: &Choice| {
        blocks
            .iter()
            .position(|block| choice.matches(block))
            .unwrap_or_else(|| panic!("no block for {choice:?}"))
    };
    let services = SERVICES.into_iter().filter_map(|service| service_block(&blocks, service));
    let chosen = choices.iter().map(find).chain(services).collect::<Vec<_>>();
    let mut untested = Vec::new();
    for (number, Block { page, language, text }) in blocks.iter().enumerate() {
        let taken_whole =
            WHOLE.iter().any(|(of, languages, _)| of == page && languages.contains(&language.as_str()));
        // A `text` block is a diagram, a synopsis or program output.
        if language != "text" && !taken_whole && !chosen.contains(&number) {
            untested.push(format!("{page}:\n{text}"));
        }
    }
    assert!(untested.is_empty(), "no test runs these (see CONTRIBUTING.md):\n\n{}", untested.join("\n"));
}

#[test]
fn every_guide_shows_its_service_verbatim() {
    let blocks = blocks();
    let stale: Vec<_> =
        SERVICES.into_iter().filter(|&service| service_block(&blocks, service).is_none()).collect();
    assert!(stale.is_empty(), "copy these files of tests/application into their guides: {stale:?}");
}

#[test]
fn tests_of_whole_pages_name_their_page() {
    for (page, _, test) in WHOLE {
        assert!(read(test).contains(page.trim_start_matches("docs/")), "{test} does not read {page}");
    }
}
