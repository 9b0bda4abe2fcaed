// The type declarations compile in strict mode and match the runtime exports.

import assert from 'node:assert/strict';
import { execFileSync, spawnSync } from 'node:child_process';
import { readFileSync } from 'node:fs';
import { cp, writeFile } from 'node:fs/promises';
import path from 'node:path';
import { test } from 'node:test';

import * as fencing from '../fencing.mjs';
import * as ticketing from '../index.mjs';
import { packageRoot, project, tsc } from './support.mjs';

const typeFiles = path.join(packageRoot, 'types');

// Creates a project, and a `compile` function that returns the compiler's output.
async function strictProject(t) {
  const directory = await project(t);
  const strict = ['--strict', '--noEmit', '--exactOptionalPropertyTypes', '--noUncheckedIndexedAccess'];
  const command = [tsc(), ...strict, '--target', 'es2022', '--types', 'node', '--lib', 'es2022,esnext.disposable'];
  const compile = (...args) => {
    const { stdout, stderr } = spawnSync(process.execPath, [...command, ...args], { cwd: directory, encoding: 'utf8' });
    return stdout + stderr;
  };
  return { directory, compile };
}

test('valid TypeScript compiles and invalid TypeScript does not', async (t) => {
  const { directory, compile } = await strictProject(t);
  for (const file of ['types.mts', 'types.cts']) await cp(path.join(packageRoot, 'test', file), path.join(directory, file));
  assert.equal(compile('--module', 'nodenext', 'types.mts', 'types.cts'), '');
  assert.equal(compile('--module', 'commonjs', 'types.cts'), '');
});

test('every duration accepts the Temporal.Duration of the standard library', async (t) => {
  const { directory, compile } = await strictProject(t);
  await cp(path.join(packageRoot, 'test', 'types-temporal.mts'), path.join(directory, 'temporal.mts'));
  assert.equal(compile('--module', 'nodenext', '--lib', 'esnext', 'temporal.mts'), '');
});

test('the compiler names a misspelled option in every options type', async (t) => {
  const { directory, compile } = await strictProject(t);
  const calls = {
    BrokerOptions: "new TicketBroker({ addrs: 'a', misspelt: 1 })",
    ConnectOptions: "TicketBroker.connect('a', { misspelt: 1 })",
    AcquireOptions: "broker.acquire('k', { misspelt: 1 })",
    'Omit<AcquireOptions, "wait">': "broker.tryAcquire('k', { misspelt: 1 })",
    HoldOptions: "broker.hold('k', { misspelt: 1 }, () => {})",
    FenceOptions: "schema('sqlite', { misspelt: 1 })",
  };
  const imports = "import { TicketBroker } from 'ticketing';\nimport { schema } from 'ticketing/fencing';\ndeclare const broker: TicketBroker;";
  await writeFile(path.join(directory, 'misspelt.mts'), [imports, ...Object.values(calls)].join('\n'));
  const output = compile('--module', 'nodenext', 'misspelt.mts');
  for (const options of Object.keys(calls)) assert.ok(output.includes(`'misspelt' does not exist in type '${options}'`), output);
});

test('the generated declarations are up to date', () => {
  execFileSync(process.execPath, [path.join(packageRoot, 'scripts', 'types.mjs'), '--check']);
});

test('the declarations match the runtime exports', () => {
  const types = readFileSync(path.join(typeFiles, 'index.d.ts'), 'utf8');
  const declared = [...types.matchAll(/^export (?:abstract )?(?:class|function) (\w+)/gm)];
  assert.deepEqual(declared.map(([, name]) => name).sort(), Object.keys(ticketing).sort());
  for (const [, name, body] of types.matchAll(/^export (?:abstract )?class (\w+)[^{]*\{\n([\s\S]*?)\n\}/gm)) {
    const names = [...body.matchAll(/^ {4}(?:static )?(\w+)(?:<T>)?\(/gm)].map(([, method]) => method);
    for (const method of names.filter((method) => method !== 'constructor')) {
      const owner = ticketing[name].prototype[method] ?? ticketing[name][method];
      assert.equal(typeof owner, 'function', `${name}.${method}`);
    }
  }
});

test('the fencing declarations match the runtime exports', () => {
  const declared = [...readFileSync(path.join(typeFiles, 'fencing.d.ts'), 'utf8').matchAll(/^export (?:abstract )?(?:class|function) (\w+)/gm)];
  assert.deepEqual(declared.map(([, name]) => name).sort(), Object.keys(fencing).sort());
});
