// Generates the declaration files in `types` from the JavaScript and its JSDoc. `--check` only compares them.
//
// The compiler emits declarations for everything in every module. This script produces one file per entry point, with
// its exports and the types that they reference, and omits everything marked `@internal`.

import { mkdirSync, readdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import { fileURLToPath } from 'node:url';

import ts from 'typescript';

const root = fileURLToPath(new URL('..', import.meta.url));
const directory = path.join(root, 'types');
const { config } = ts.readConfigFile(path.join(root, 'tsconfig.json'), ts.sys.readFile);
const { options, fileNames: entries } = ts.parseJsonConfigFileContent(config, ts.sys, root);

const generated = {};
for (const entry of entries) {
  const name = path.basename(entry, '.mjs');
  generated[`${name}.d.ts`] = typesOf(entry);
  generated[`${name}.d.mts`] = `export * from './${name}.js';\n`;
}

if (process.argv[2] === '--check') {
  const committed = Object.fromEntries(readdirSync(directory).map((file) => [file, readFileSync(path.join(directory, file), 'utf8')]));
  const stale = Object.keys({ ...committed, ...generated }).filter((file) => committed[file] !== generated[file]);
  if (stale.length > 0) fail(`stale: ${stale.map((file) => `bindings/node/types/${file}`).join(', ')}; run \`cargo xtask docs\` to regenerate them`);
} else {
  rmSync(directory, { recursive: true, force: true });
  mkdirSync(directory);
  for (const [file, text] of Object.entries(generated)) {
    writeFileSync(path.join(directory, file), text);
    console.log(`bindings/node/types/${file}`);
  }
}

function typesOf(entry) {
  const program = ts.createProgram([entry], { ...options, noEmit: false, declaration: true, emitDeclarationOnly: true });
  const diagnostics = ts.getPreEmitDiagnostics(program);
  if (diagnostics.length > 0) fail(ts.formatDiagnostics(diagnostics, ts.createCompilerHost(options)));

  const checker = program.getTypeChecker();
  const exported = checker.getExportsOfModule(checker.getSymbolAtLocation(program.getSourceFile(entry))).map(({ name }) => name);
  const declared = new Map();
  program.emit(undefined, (file, text) => {
    for (const statement of ts.createSourceFile(file, text, options.target, true).statements) {
      const name = statement.name?.text;
      const isType = ts.isClassDeclaration(statement) || ts.isTypeAliasDeclaration(statement);
      if (!isType && !(ts.isFunctionDeclaration(statement) && exported.includes(name))) continue;
      if (declared.has(name)) fail(`two modules declare ${name}, so references to it are ambiguous: rename one`);
      declared.set(name, statement);
    }
  });

  // Each declaration is followed by the types that it is the first to reference.
  const shown = new Map();
  // An exported class cannot extend a type-only declaration, so the inherited members are inlined.
  const withInherited = (declaration, { text, mentions }) => {
    const base = declaration.heritageClauses?.[0].types[0].expression.text;
    if (!exported.includes(declaration.name.text) || exported.includes(base) || !declared.has(base)) return { text, mentions };
    const inherited = publish(declared.get(base), false);
    const [, members] = inherited.text.match(/^export interface [^{]*\{([^]*)\n\}\n$/m);
    const whole = text.replace(` extends ${base} {`, ' {').replace(/\n\}\n$/, `${members}\n}\n`);
    return { text: whole, mentions: [...mentions, ...inherited.mentions].filter((name) => name !== base) };
  };
  const show = (name) => {
    if (shown.has(name) || !declared.has(name)) return;
    const { text, mentions } = withInherited(declared.get(name), publish(declared.get(name), exported.includes(name)));
    shown.set(name, text);
    mentions.forEach(show);
  };
  exported.forEach(show);
  return ['// Made by `cargo xtask docs` from the JavaScript; do not edit.\n', ...shown.values()].join('\n');
}

// Returns the public form of a declaration and the identifiers that it references.
function publish(declaration, isExported) {
  const mentions = [];
  const cuts = [];
  const visit = (node) => {
    if (has('internal', node)) {
      const isClosed = isExported && ts.isConstructorDeclaration(node);
      cuts.push([node.pos, node.end, isClosed ? '\n    private constructor();' : '']);
    } else if (node.name?.text === '#private') {
      // `#private` would prevent tests from passing a mock in place of the class.
      cuts.push([node.pos, node.end, '']);
    } else {
      if (ts.isIdentifier(node)) mentions.push(node.text);
      // Drop module qualifiers, because all types end up in one file.
      if (ts.isImportTypeNode(node)) cuts.push([node.getStart(), node.qualifier.getStart(), '']);
      if (ts.isQualifiedName(node)) cuts.push([node.getStart(), node.right.getStart(), '']);
      cuts.push(...overloads(node));
      ts.forEachChild(node, visit);
    }
  };
  visit(declaration);

  const start = declaration.getStart();
  let text = declaration.getText();
  cuts.sort(([a], [b]) => b - a);
  for (const [from, to, replacement] of cuts) text = text.slice(0, from - start) + replacement + text.slice(to - start);
  text = text.replace(/^(export |declare )*/, has('abstract', declaration) ? 'export abstract ' : 'export ');
  // A class that is not exported is declared as an interface.
  if (!isExported) text = text.replace(/^export class/, 'export interface');
  const comment = ts.getJSDocCommentsAndTags(declaration).at(-1)?.getText() ?? '';
  return { text: `\n${comment}\n${text}\n`.replace(/\n *\/\*\*[^]*?\*\//g, withoutTags).trimStart(), mentions };
}

// Splits a method whose rest parameter is a union of tuples into one overload per tuple, which JSDoc cannot express.
// Editors then show each signature separately, and the compiler reports errors against the intended one.
function overloads(method) {
  const list = method.parameters?.at(-1);
  if (!list?.dotDotDotToken || !ts.isUnionTypeNode(list.type)) return [];
  const { types } = list.type;
  const text = method.getText();
  const [before, after] = [text.slice(0, list.type.getStart() - method.getStart()), text.slice(list.type.end - method.end)];
  return types.slice(1).map((type, index) => [types[index].end, type.getStart(), `${after}\n    ${before}`]);
}

function has(tag, node) {
  return ts.getJSDocTags(node).some(({ tagName }) => tagName.text === tag);
}

// Removes JSDoc tags, which only repeat the declared types.
function withoutTags(comment) {
  const [prose, ...tags] = comment.split(/(?:\s+\*)* @(?=\w)/);
  if (tags.length === 0) return comment;
  return prose.endsWith('/**') ? '' : prose + comment.match(/\s+\*\/$/)[0];
}

function fail(message) {
  console.error(message);
  process.exit(1);
}
