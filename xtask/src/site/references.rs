//! Generates the API reference of each SDK from its doc comments. Their configuration is in `xtask/site`.

use std::fs;
use std::path::Path;

use anyhow::Result;

use super::{command, scratch};
use crate::{cargo, conda, java, paths, python};

/// Writes a reference to a directory that does not exist yet.
type Generator = fn(&Path) -> Result<()>;

pub(super) const GENERATORS: [(&str, Generator); 8] = [
    ("c", doxygen),
    ("go", go_doc),
    ("ruby", rdoc),
    ("node", typedoc),
    ("java", javadoc),
    ("kotlin", dokka),
    ("python", pdoc),
    ("rust", rustdoc),
];

const DOXYGEN: conda::Program = conda::Program { name: "doxygen", package: "doxygen", probe: &["--version"] };

/// `TypeDoc` does not support TypeScript 7.
const TYPEDOC: [&str; 2] = ["--package=typedoc@0.28.20", "--package=typescript@6.0.3"];

fn doxygen(output: &Path) -> Result<()> {
    let header = scratch("c")?.join("ticketing.h");
    let text = fs::read_to_string(paths::root().join("bindings/c/include/ticketing.h"))?;
    fs::write(&header, with_doxygen_comments(&text))?;
    let mut doxygen = command(DOXYGEN.install()?, "bindings/c");
    cargo::run(doxygen.arg("../../xtask/site/Doxyfile").env("HEADER", header).env("OUTPUT", output))
}

/// Converts the header's plain comments. The first describes the file, and each status starts a paragraph.
fn with_doxygen_comments(header: &str) -> String {
    let is_status =
        |text: &str| text.split(", ").all(|name| name.starts_with("TICKETING_") && !name.contains(' '));
    let mut converted = String::new();
    for line in header.replacen("/*", "/* @file", 1).lines() {
        let label = line.strip_prefix(" * ").and_then(|text| text.split_once(": "));
        if label.is_some_and(|(label, _)| is_status(label)) {
            converted += " *\n";
        }
        let starts_comment = line.trim_start().starts_with("/*") && !line.contains("do not edit");
        converted += &if starts_comment { line.replacen("/*", "/**", 1) } else { line.to_owned() };
        converted += "\n";
    }
    converted
}

fn go_doc(output: &Path) -> Result<()> {
    cargo::run(command("go", "xtask/site").args(["run", "go.go", "../../bindings/go"]).arg(output))
}

fn rdoc(output: &Path) -> Result<()> {
    let mut rdoc = command("rdoc", "bindings/uniffi/ruby");
    rdoc.args(["--quiet", "--title=Ticketing for Ruby", "--main=reference.md", "--exclude=ticketing_uniffi"]);
    cargo::run(rdoc.arg("--output").arg(output).args(["reference.md", "lib"]))
}

fn typedoc(output: &Path) -> Result<()> {
    let sources = scratch("node")?;
    let mut entries = Vec::new();
    for entry in fs::read_dir(paths::root().join("bindings/node/types"))? {
        let entry = entry?;
        let file = entry.file_name().to_string_lossy().into_owned();
        let Some(name) = file.strip_suffix(".d.ts") else { continue };
        // Names each module as programs import it.
        let module = if name == "index" { "ticketing".to_owned() } else { format!("ticketing/{name}") };
        let text = fs::read_to_string(entry.path())?;
        fs::write(sources.join(&file), format!("/** @module {module} */\n{text}"))?;
        entries.push(file);
    }
    fs::write(
        sources.join("tsconfig.json"),
        r#"{"compilerOptions":{"strict":true,"target":"esnext","module":"node16"}}"#,
    )?;
    let mut typedoc = command("npx", "");
    typedoc.current_dir(sources).arg("--yes").args(TYPEDOC).arg("typedoc").args(entries);
    // The SDK's tests check the types, with the frameworks installed.
    typedoc.args(["--name", "Ticketing for Node.js", "--skipErrorChecking", "--disableSources"]);
    typedoc.arg("--readme").arg(paths::root().join("bindings/node/reference.md"));
    cargo::run(typedoc.arg("--out").arg(output))
}

fn javadoc(output: &Path) -> Result<()> {
    let mut maven = java::maven()?;
    maven.args([
        "--quiet",
        "-Pdocumentation,spring",
        "--projects",
        ".,client,junit,micrometer,spring-boot-starter",
    ]);
    maven.args(["-Ddoctitle=Ticketing for Java", "-Dwindowtitle=Ticketing for Java"]);
    let overview = paths::root().join("bindings/java/client/src/main/javadoc/overview.html");
    maven.arg(format!("-Doverview={}", overview.display()));
    // The modules depend on each other, and Maven resolves only those that it has compiled.
    cargo::run(maven.args(["compile", "javadoc:aggregate-no-fork"]))?;
    Ok(fs::rename(paths::root().join("bindings/java/target/reports/apidocs"), output)?)
}

fn dokka(output: &Path) -> Result<()> {
    // Dokka needs the Java SDK's classes, but neither the native library nor compiled Kotlin.
    let goals = ["-Pdokka", "compiler:compile", "validate"];
    cargo::run(java::maven()?.args(["--quiet", "--projects", "client,junit,kotlin"]).args(goals))?;
    Ok(fs::rename(paths::root().join("bindings/java/kotlin/target/dokka"), output)?)
}

fn pdoc(output: &Path) -> Result<()> {
    // pdoc imports the package, and so its extension module.
    cargo::build(&["ticketing-python"])?;
    let venv = python::Venv::new("site-build")?;
    venv.install("xtask/site/requirements.txt")?;
    cargo::run(
        venv.command("python").arg("xtask/site/python.py").arg(paths::library("_ticketing")?).arg(output),
    )
}

fn rustdoc(output: &Path) -> Result<()> {
    // In the shared target directory, the index would also list the internal crates that the linters document.
    let target = paths::target("site-build")?.join("rust");
    let mut doc = cargo::command(["doc", "--package", "ticketing", "--no-deps"]);
    cargo::run(doc.args(["--features", cargo::FENCING_FEATURES, "--target-dir"]).arg(&target))?;
    Ok(fs::rename(target.join("doc"), output)?)
}
