// Packs the package and its binaries: `node pack.mjs DIRECTORY [PLATFORM BIN_DIR]...`
//
// By default, packs this platform's binaries: those in the directory TICKETING_PROGRAMS, or else a new release build.

import { execFileSync } from 'node:child_process';
import { readFileSync } from 'node:fs';
import path from 'node:path';
import { fileURLToPath } from 'node:url';

import { packAll } from '../../bindings/node/scripts/tarballs.mjs';

const root = fileURLToPath(new URL('.', import.meta.url));
const [destination, ...prebuilt] = process.argv.slice(2);
if (destination === undefined) {
  console.error('usage: node pack.mjs DIRECTORY [PLATFORM BIN_DIR]...');
  process.exit(1);
}

const manifest = JSON.parse(readFileSync(path.join(root, 'package.json'), 'utf8'));
packAll({
  root,
  manifest,
  destination,
  prebuilt,
  local: () => process.env.TICKETING_PROGRAMS || build(),
  contents(platform, built) {
    const files = Object.keys(manifest.bin).map((program) => (platform.startsWith('win32') ? `${program}.exe` : program));
    return Object.fromEntries(files.map((file) => [`bin/${file}`, path.join(built, file)]));
  },
});

/** Builds the binaries and returns their directory. */
function build() {
  const cargo = (...args) => execFileSync('cargo', args, { cwd: path.join(root, '..', '..'), encoding: 'utf8', stdio: ['ignore', 'pipe', 'inherit'] });
  cargo('build', '--release', '--locked', '--package', 'ticketing-server', '--package', 'ticketing-cli');
  return path.join(JSON.parse(cargo('metadata', '--no-deps', '--format-version', '1')).target_directory, 'release');
}
