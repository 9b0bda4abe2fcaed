// Packs the main package and this platform's addon package for publishing, into `dist` by default:
// `node scripts/pack.mjs [DIRECTORY]`
//
// The platform packages are added as dependencies only here. If the repository's package.json listed them,
// npm would try to fetch them before they are published.

import { execFileSync } from 'node:child_process';
import { cpSync, mkdirSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { createRequire } from 'node:module';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { fileURLToPath } from 'node:url';

const require = createRequire(import.meta.url);
const { PREBUILT, platform } = require('../lib/platforms.js');

const root = fileURLToPath(new URL('..', import.meta.url));
const [requested] = process.argv.slice(2);
const destination = requested === undefined ? path.join(root, 'dist') : path.resolve(requested);
const here = platform();
if (!PREBUILT.includes(here)) {
  console.error(`unsupported platform ${here}; each of these must be packed on its own platform: ${PREBUILT.join(', ')}`);
  process.exit(1);
}

const stage = mkdtempSync(path.join(tmpdir(), 'ticketing-pack-'));
try {
  // Remove earlier versions, which `npm install dist/*.tgz` would also match.
  if (requested === undefined) rmSync(destination, { recursive: true, force: true });
  mkdirSync(destination, { recursive: true });

  const main = path.join(stage, 'ticketing');
  const manifest = JSON.parse(readFileSync(path.join(root, 'package.json'), 'utf8'));
  for (const file of [...manifest.files, 'README.md']) cpSync(path.join(root, file), path.join(main, file), { recursive: true });
  cpSync(path.join(root, '..', '..', 'LICENSE'), path.join(main, 'LICENSE'));
  const { devDependencies, scripts, ...published } = manifest;
  published.optionalDependencies = Object.fromEntries(PREBUILT.map((name) => [`ticketing-${name}`, manifest.version]));
  // Optional, for `ticketing/testing`. Every server version speaks the protocol.
  published.peerDependencies = { 'ticketing-server': '*' };
  published.peerDependenciesMeta = { 'ticketing-server': { optional: true } };
  writeFileSync(path.join(main, 'package.json'), `${JSON.stringify(published, undefined, 2)}\n`);
  pack(main);

  const native = path.join(stage, here);
  cpSync(path.join(root, 'npm', here), native, { recursive: true });
  cpSync(path.join(root, '..', '..', 'LICENSE'), path.join(native, 'LICENSE'));
  const addon = path.join(native, `ticketing.${here}.node`);
  cpSync(path.join(root, `ticketing.${here}.node`), addon);
  // A release builds the addon with symbols and ships them separately.
  execFileSync('strip', [addon]);
  pack(native);
} finally {
  rmSync(stage, { recursive: true });
}

function pack(from) {
  const command = process.platform === 'win32' ? 'npm.cmd' : 'npm';
  process.stdout.write(execFileSync(command, ['pack', '--pack-destination', destination], { cwd: from, stdio: ['ignore', 'pipe', 'ignore'] }));
}
