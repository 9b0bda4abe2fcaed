// Builds the native addon for this machine in release mode, copies it into the package, and prints its path.
// Requires Rust and a C compiler.

import { execFileSync } from 'node:child_process';
import { cpSync } from 'node:fs';
import { createRequire } from 'node:module';
import path from 'node:path';
import { fileURLToPath } from 'node:url';

const require = createRequire(import.meta.url);
const { platform } = require('../lib/platforms.js');

const root = fileURLToPath(new URL('..', import.meta.url));
const cargo = (args) => execFileSync('cargo', args, { cwd: root, encoding: 'utf8', stdio: ['ignore', 'pipe', 'inherit'], maxBuffer: 1 << 28 });

// Take the library's path from cargo's output, because the target directory is configurable.
const messages = cargo(['build', '--release', '--locked', '--package', 'ticketing-node', '--message-format', 'json-render-diagnostics']);
const artifacts = messages.split('\n').filter((line) => line !== '').map((line) => JSON.parse(line));
const built = artifacts.find(({ reason, target }) => reason === 'compiler-artifact' && target.name === 'ticketing_node');
const [library] = built.filenames.filter((file) => /\.(so|dylib|dll)$/.test(file));
const addon = path.join(root, `ticketing.${platform()}.node`);
cpSync(library, addon);
console.log(path.relative(process.cwd(), addon));
