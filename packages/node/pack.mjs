// Packs the main package and this platform's binary package for publishing: `node pack.mjs DIRECTORY`
//
// Uses the binaries in the directory TICKETING_PROGRAMS if it is set, and otherwise builds them in release mode.

import { execFileSync } from 'node:child_process';
import { cpSync, mkdirSync, mkdtempSync, readFileSync, rmSync } from 'node:fs';
import { createRequire } from 'node:module';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { fileURLToPath } from 'node:url';

const require = createRequire(import.meta.url);
const { platform } = require('../../bindings/node/lib/platforms.js');

const here = fileURLToPath(new URL('.', import.meta.url));
const root = path.join(here, '..', '..');
const [destination] = process.argv.slice(2);
if (destination === undefined) fail('usage: node pack.mjs DIRECTORY');

const manifest = JSON.parse(readFileSync(path.join(here, 'package.json'), 'utf8'));
const target = platform();
if (!(`${manifest.name}-${target}` in manifest.optionalDependencies)) {
  fail(`unsupported platform ${target}; each of these must be packed on its own platform: ${Object.keys(manifest.optionalDependencies).join(', ')}`);
}

mkdirSync(destination, { recursive: true });
const stage = mkdtempSync(path.join(tmpdir(), 'ticketing-pack-'));
try {
  const main = path.join(stage, 'main');
  for (const file of ['package.json', 'README.md', ...manifest.files]) cpSync(path.join(here, file), path.join(main, file), { recursive: true });
  pack(main);

  const native = path.join(stage, 'native');
  cpSync(path.join(here, 'npm', target), native, { recursive: true });
  mkdirSync(path.join(native, 'bin'));
  const built = process.env.TICKETING_PROGRAMS || build();
  for (const program of Object.keys(manifest.bin)) {
    // Prebuilt binaries may contain symbols, which a release ships separately.
    execFileSync('strip', ['-o', path.join(native, 'bin', program), path.join(built, program)]);
  }
  pack(native);
} finally {
  rmSync(stage, { recursive: true });
}

/** Builds the binaries and returns their directory. */
function build() {
  const cargo = (...args) => execFileSync('cargo', args, { cwd: root, encoding: 'utf8', stdio: ['ignore', 'pipe', 'inherit'] });
  cargo('build', '--release', '--locked', '--package', 'ticketing-server', '--package', 'ticketing-cli');
  return path.join(JSON.parse(cargo('metadata', '--no-deps', '--format-version', '1')).target_directory, 'release');
}

function pack(from) {
  cpSync(path.join(root, 'LICENSE'), path.join(from, 'LICENSE'));
  process.stdout.write(execFileSync('npm', ['pack', '--pack-destination', path.resolve(destination)], { cwd: from, stdio: ['ignore', 'pipe', 'ignore'] }));
}

function fail(message) {
  console.error(message);
  process.exit(1);
}
