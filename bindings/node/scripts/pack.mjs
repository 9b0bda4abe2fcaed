// Packs the package and its addons: `node scripts/pack.mjs [DIRECTORY [PLATFORM ADDON]...]`
//
// By default, packs the addon of `npm run build` into `dist`. TICKETING_PACKAGE_NAME renames the packages.

import { readFileSync, rmSync } from 'node:fs';
import path from 'node:path';
import { fileURLToPath } from 'node:url';

import { platform } from '../lib/platforms.js';
import { packAll } from './tarballs.mjs';

const root = fileURLToPath(new URL('..', import.meta.url));
const [requested, ...prebuilt] = process.argv.slice(2);
const destination = requested ?? path.join(root, 'dist');
// Remove earlier versions, which `npm install dist/*.tgz` would also match.
if (requested === undefined) rmSync(destination, { recursive: true, force: true });

const { devDependencies, scripts, ...manifest } = JSON.parse(readFileSync(path.join(root, 'package.json'), 'utf8'));
manifest.name = process.env.TICKETING_PACKAGE_NAME || manifest.name;
// Optional, for `ticketing/testing`. Every server version speaks the protocol.
manifest.peerDependencies['ticketing-server'] = '*';
manifest.peerDependenciesMeta['ticketing-server'] = { optional: true };

// See lib/assets.js. In a Next.js page or Server Action, the bundler's copy has a web URL. The fallback is the installed
// file, in an expression that a file tracer follows but a bundler does not rewrite.
const urlModule = (file) => `import { dirname, join } from 'node:path';
import { fileURLToPath, pathToFileURL } from 'node:url';

const copy = new URL('./${file}', import.meta.url);
export const url = copy.protocol === 'file:' ? copy : pathToFileURL(join(dirname(fileURLToPath(import.meta.url)), '${file}'));
`;

packAll({
  root,
  manifest,
  destination,
  prebuilt,
  local: () => path.join(root, `ticketing.${platform()}.node`),
  contents: (suffix, addon) => ({ [`ticketing.${suffix}.node`]: addon }),
  generatedFor: (suffix) => ({ 'url.mjs': urlModule(`ticketing.${suffix}.node`) }),
  generated(platforms) {
    const cases = platforms.map((suffix) => `case '${suffix}': return require('${manifest.name}-${suffix}/url.mjs').url;`);
    const template = readFileSync(path.join(root, 'lib/assets.js'), 'utf8');
    return { 'lib/assets.js': template.replace('// PLATFORM CASES', cases.join('\n      ')) };
  },
});
