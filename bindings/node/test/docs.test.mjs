// Runs every example in the documentation.

import assert from 'node:assert/strict';
import { execFileSync } from 'node:child_process';
import { readFileSync } from 'node:fs';
import { writeFile } from 'node:fs/promises';
import { createRequire } from 'node:module';
import path from 'node:path';
import { test } from 'node:test';

import { Process, project, repository, startServer, tsc } from './support.mjs';

const require = createRequire(import.meta.url);

const PAGES = ['docs/sdks/node.md', 'bindings/node/README.md', 'bindings/node/reference.md'];

function examples(page, language) {
  const text = readFileSync(path.join(repository, page), 'utf8');
  const found = text.matchAll(new RegExp(`^\`\`\`${language}\n([\\s\\S]*?)^\`\`\``, 'gm'));
  return [...found].map(([, source]) => source);
}

for (const page of PAGES) {
  test(`the examples in ${page} run`, async (t) => {
    const sources = examples(page, 'js');
    assert.ok(sources.length > 0);
    const { addr } = await startServer(t);
    const directory = await project(t);
    for (const [index, source] of sources.entries()) {
      const file = path.join(directory, `example-${index}.mjs`);
      await writeFile(file, source.replaceAll(/[\w.-]+:5225/g, addr));
      // The server has no secret, and `fromEnv` would use this one.
      const env = { ...process.env, TICKETING_CLIENT_SECRET: undefined, TICKETING_SERVERS: `${addr}, ${addr}` };
      const { code, text } = await new Process(t, process.execPath, [file], { env }).ended;
      assert.equal(code, 0, `${source}\n${text}`);
      if (source.includes('acquired, token')) assert.match(text, /acquired, token \d+n/);
    }
  });
}

test('the TypeScript examples compile and run', async (t) => {
  const { addr } = await startServer(t);
  const directory = await project(t);
  // tests/sdk/fencing/node runs the guide's example, which needs a database.
  const sources = examples('bindings/node/reference.md', 'ts');
  assert.ok(sources.length > 0);
  const files = await Promise.all(
    sources.map(async (source, index) => {
      await writeFile(path.join(directory, `example-${index}.mts`), `${source.replaceAll(/[\w.-]+:5225/g, addr)}\nawait sell();`);
      return `example-${index}.mts`;
    }),
  );
  const options = ['--strict', '--module', 'nodenext', '--target', 'esnext', '--lib', 'esnext', '--types', 'node'];
  execFileSync(process.execPath, [tsc(), ...options, ...files], { cwd: directory, stdio: 'inherit' });
  for (const file of files) {
    const { code, text } = await new Process(t, process.execPath, [path.join(directory, file.replace('.mts', '.mjs'))]).ended;
    assert.equal(code, 0, text);
    assert.match(text, /acquired, token \d+n/);
  }
});

test('the example of adopt passes a strict type check', async (t) => {
  const directory = await project(t);
  await writeFile(path.join(directory, 'adopt.mts'), examples('bindings/node/reference.md', 'js').find((source) => source.includes('.adopt(')));
  const options = ['--strict', '--noEmit', '--module', 'nodenext', '--target', 'esnext', '--types', 'node'];
  execFileSync(process.execPath, [tsc(), ...options, 'adopt.mts'], { cwd: directory, stdio: 'inherit' });
});

test('docs/concepts/fencing.md contains the error names', () => {
  const page = readFileSync(path.join(repository, 'docs/concepts/fencing.md'), 'utf8');
  for (const name of Object.keys(require('../lib/fencing/errors.js'))) assert.ok(name === 'FencingError' || page.includes(`| \`${name}\``), name);
});

test('docs/reference/errors.md lists every error kind', () => {
  const page = readFileSync(path.join(repository, 'docs/reference/errors.md'), 'utf8');
  const { byCode } = require('../lib/errors.js');
  for (const [code, { name }] of byCode) assert.match(page, new RegExp(`^\\| \`${code}\` \\| \`${name}\` \\|`, 'm'));
});
