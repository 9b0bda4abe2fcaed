// Packs a package, and its native files as one optional dependency per platform. If the repository's package.json
// listed those dependencies, npm would try to fetch them before they are published.

import { execFileSync } from 'node:child_process';
import { cpSync, mkdirSync, mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';

import { PREBUILT, platform } from '../lib/platforms.js';

/**
 * @param {object} options
 * @param {string} options.root The directory of the package.
 * @param {Record<string, any>} options.manifest
 * @param {string} options.destination
 * @param {string[]} options.prebuilt Pairs of a platform and the path of its stripped build.
 * @param {() => string} options.local Returns this machine's build, which is packed if `prebuilt` is empty.
 * @param {(platform: string, build: string) => Record<string, string>} options.contents Maps the files of a platform
 *   package to their sources.
 * @param {(platform: string) => Record<string, string>} [options.generatedFor] Maps its other files to their text.
 * @param {(platforms: string[]) => Record<string, string>} [options.generated] The same for the main package.
 */
export function packAll({ root, manifest, destination, prebuilt, local, contents, generatedFor, generated }) {
  const isLocal = prebuilt.length === 0;
  const platforms = isLocal ? [platform()] : prebuilt.filter((_, index) => index % 2 === 0);
  const { name, version, license, author, repository } = manifest;
  const optionalDependencies = {};
  mkdirSync(destination, { recursive: true });

  for (const [index, suffix] of platforms.entries()) {
    if (!PREBUILT.includes(suffix)) throw new Error(`unsupported platform ${suffix}: expected ${PREBUILT.join(', ')}`);
    const [os, cpu, libc] = suffix.split('-');
    const files = contents(suffix, isLocal ? local() : prebuilt[2 * index + 1]);
    const native = {
      name: `${name}-${suffix}`,
      version,
      description: `Native files of ${name} for ${suffix}`,
      license,
      author,
      repository,
      main: Object.keys(files).find((file) => file.endsWith('.node')),
      os: [os],
      cpu: [cpu],
      libc: { gnu: ['glibc'], musl: ['musl'] }[libc],
    };
    pack(native, files, destination, isLocal, generatedFor?.(suffix));
    optionalDependencies[native.name] = version;
  }
  const files = Object.fromEntries([...manifest.files, 'README.md'].map((file) => [file, path.join(root, file)]));
  pack({ ...manifest, optionalDependencies }, files, destination, false, generated?.(platforms));
}

/**
 * @param {object} manifest
 * @param {Record<string, string>} files
 * @param {string} destination
 * @param {boolean} shouldStrip
 * @param {Record<string, string>} generated
 */
function pack(manifest, files, destination, shouldStrip, generated = {}) {
  const cwd = mkdtempSync(path.join(tmpdir(), 'ticketing-pack-'));
  try {
    for (const [file, source] of Object.entries(files)) cpSync(source, path.join(cwd, file), { recursive: true, dereference: true });
    if (shouldStrip) execFileSync('strip', [...(process.platform === 'darwin' ? ['-S', '-x'] : []), ...Object.keys(files)], { cwd });
    for (const [file, text] of Object.entries(generated)) writeFileSync(path.join(cwd, file), text);
    cpSync(new URL('../../../LICENSE', import.meta.url), path.join(cwd, 'LICENSE'));
    writeFileSync(path.join(cwd, 'package.json'), `${JSON.stringify(manifest, undefined, 2)}\n`);
    execFileSync('npm', ['pack', '--loglevel=error', '--pack-destination', path.resolve(destination)], { cwd, stdio: 'inherit' });
  } finally {
    rmSync(cwd, { recursive: true });
  }
}
