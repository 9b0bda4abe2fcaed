// Extracts the programs of docs/sdks/node-frameworks.md and examples/frameworks.

import assert from 'node:assert/strict';
import { cp, readFile, symlink, writeFile } from 'node:fs/promises';
import path from 'node:path';

import { Process, repository, temporary } from '../../../../bindings/node/test/support.mjs';

/** Writes an example to a new project, with `replacements` applied, and compiles it. Returns the path of its module. */
export async function example(t, name, replacements = {}) {
  const page = await readFile(path.join(repository, 'docs/sdks/node-frameworks.md'), 'utf8');
  const blocks = new Map([...page.matchAll(/^```\w+\n(?:\/\/ )?(.*)\n([^]*?)^```/gm)].map(([, file, source]) => [file, source]));
  assert.deepEqual([...blocks.keys()], ['nestjs.mts', 'node-cron.mjs']);
  let source = blocks.get(name) ?? (await readFile(path.join(repository, 'examples/frameworks', name), 'utf8'));
  for (const [from, to] of Object.entries(replacements)) {
    assert.ok(source.includes(from), `${name} does not contain ${from}`);
    source = source.replace(from, to);
  }
  const cwd = await temporary(t);
  await symlink(path.join(import.meta.dirname, 'node_modules'), path.join(cwd, 'node_modules'));
  await cp(path.join(import.meta.dirname, 'work.mjs'), path.join(cwd, 'work.mjs'));
  await writeFile(path.join(cwd, name), source);
  if (name.endsWith('.mts')) {
    await writeFile(path.join(cwd, 'work.d.mts'), "export function work(ticket: import('ticketing').Ticket, id?: string): Promise<void>;");
    const options = '--strict --skipLibCheck --experimentalDecorators --emitDecoratorMetadata --module nodenext --target es2022 --types node';
    const { code, text } = await new Process(t, process.execPath, ['node_modules/typescript/bin/tsc', ...options.split(' '), name], { cwd }).ended;
    assert.equal(code, 0, text);
  }
  return path.join(cwd, name.replace('.mts', '.mjs'));
}
