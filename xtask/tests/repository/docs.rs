//! Checks of the manual that the link checker cannot make.

use std::fs;

const ROOT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/..");

/// The language guides, each with the services that it links. The suite `shops` runs those.
const GUIDES: [(&str, &[&str]); 9] = [
    ("c", &[]),
    ("go", &["examples/shop/go/main.go"]),
    ("java", &["examples/shop/spring/src/main/java/shop/Shop.java"]),
    ("kotlin", &[]),
    ("node", &["examples/shop/express/shop.mjs"]),
    ("python", &["examples/shop/fastapi/shop.py"]),
    ("ruby", &[]),
    ("rust", &[]),
    ("swift", &[]),
];

const SECTIONS: [&str; 7] =
    ["Install", "Holding a lock", "Fencing", "Leader election", "Shutdown", "Testing", "Further reading"];

/// Counted as by `wc -w`, so code counts too.
const MAX_GUIDE_WORDS: usize = 1200;
const MAX_README_WORDS: usize = 900;

fn read(file: &str) -> String {
    fs::read_to_string(format!("{ROOT}/{file}")).unwrap_or_else(|error| panic!("{file}: {error}"))
}

/// The pages in and below `directory`, which is empty or ends in a slash. All paths are relative to `docs/`.
fn pages(directory: &str) -> Vec<String> {
    let mut found = Vec::new();
    for entry in fs::read_dir(format!("{ROOT}/docs/{directory}")).unwrap() {
        let entry = entry.unwrap();
        let name = format!("{directory}{}", entry.file_name().display());
        if entry.path().is_dir() {
            found.extend(pages(&format!("{name}/")));
        } else if name.ends_with(".md") {
            found.push(name);
        }
    }
    found
}

#[test]
fn guides_are_short_and_have_the_same_sections() {
    for (guide, _) in GUIDES {
        let text = read(&format!("docs/sdks/{guide}.md"));
        let words = text.split_whitespace().count();
        assert!(
            words <= MAX_GUIDE_WORDS,
            "docs/sdks/{guide}.md has {words} words, and the limit is {MAX_GUIDE_WORDS}: move detail to the API reference"
        );
        let sections: Vec<_> = text.lines().filter_map(|line| line.strip_prefix("## ")).collect();
        assert_eq!(sections, SECTIONS, "the sections of docs/sdks/{guide}.md");
    }
}

#[test]
fn every_guide_links_its_services() {
    for (guide, services) in GUIDES {
        let text = read(&format!("docs/sdks/{guide}.md"));
        for service in services {
            let link = format!("](../../{service})");
            assert!(text.contains(&link), "docs/sdks/{guide}.md does not link {service}");
        }
    }
}

#[test]
fn guides_without_a_service_show_a_shutdown() {
    for (guide, _) in GUIDES.iter().filter(|(_, services)| services.is_empty()) {
        let text = read(&format!("docs/sdks/{guide}.md"));
        let section = text.split("\n## ").find(|section| section.starts_with("Shutdown")).unwrap();
        assert!(section.contains(&format!("```{guide}")), "docs/sdks/{guide}.md has no shutdown example");
    }
}

#[test]
fn readme_is_short() {
    let words = read("README.md").split_whitespace().count();
    assert!(
        words <= MAX_README_WORDS,
        "README.md has {words} words, and the limit is {MAX_README_WORDS}: move detail to docs/"
    );
}

#[test]
fn index_lists_every_page() {
    let index = read("docs/SUMMARY.md");
    let pages = pages("");
    assert!(pages.iter().any(|page| page.contains('/')), "found no page in a subdirectory");
    for page in pages.iter().filter(|page| *page != "SUMMARY.md") {
        assert!(index.contains(&format!("]({page})")), "docs/SUMMARY.md does not list {page}");
    }
}
