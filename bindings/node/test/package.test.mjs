// Tests the packed packages, installed in an empty directory.

import assert from 'node:assert/strict';
import { execFileSync } from 'node:child_process';
import { existsSync, readFileSync } from 'node:fs';
import { cp, readdir, rm, writeFile } from 'node:fs/promises';
import { createRequire } from 'node:module';
import path from 'node:path';
import { test } from 'node:test';

import { build } from 'esbuild';

import { Process, built, packageRoot, repository, startServer, temporary, testExample } from './support.mjs';

const require = createRequire(import.meta.url);
const { PREBUILT, platform } = require('../lib/platforms.js');
const { version } = require('../package.json');

const ESM = `
  import { TicketBroker, TicketError, TicketTimeout } from 'ticketing';
  import { createRequire } from 'node:module';
  const common = createRequire(import.meta.url)('ticketing');
  const broker = TicketBroker.connect(process.argv[2]);
  const ticket = await broker.acquire('k', 5, 10);
  const error = await broker.tryAcquire('k').catch((error) => error);
  const is = (Kind) => error instanceof Kind;
  console.log([TicketTimeout, TicketError, common.TicketTimeout, common.TicketError].every(is), common.TicketBroker === TicketBroker);
  await ticket.release();
  await broker.close();
`;

const CJS = `
  const { TicketBroker } = require('ticketing');
  (async () => {
    const broker = TicketBroker.connect(process.argv[2]);
    console.log(await broker.hold('k', { wait: 5 }, (ticket) => typeof ticket.token));
    await broker.close();
  })();
`;

/** Packs the packages into a temporary directory. Returns it with a function that runs commands there. */
async function packed(t) {
  const directory = await temporary(t);
  const run = (command, args, options) => execFileSync(command, args, { cwd: directory, encoding: 'utf8', ...options });
  run(process.execPath, [path.join(packageRoot, 'scripts', 'pack.mjs'), directory], { env: { ...process.env, TICKETING_PACKAGE_NAME: '' } });
  await writeFile(path.join(directory, 'package.json'), '{ "private": true }');
  return { directory, run };
}

/** Installs only the tarballs in the directory, without downloading or building anything. */
async function installPacked({ directory, run }, count) {
  const archives = (await readdir(directory)).filter((file) => file.endsWith('.tgz'));
  assert.equal(archives.length, count);
  const npm = process.platform === 'win32' ? 'npm.cmd' : 'npm';
  run(npm, ['install', '--offline', '--ignore-scripts', '--no-audit', '--no-fund', ...archives.map((file) => `./${file}`)], {
    env: { PATH: path.dirname(process.execPath), HOME: directory },
  });
}

/** Like `packed`, but also installs the packages and writes an ESM and a CommonJS program. */
async function install(t) {
  const { directory, run } = await packed(t);
  await installPacked({ directory, run }, 2);
  await writeFile(path.join(directory, 'esm.mjs'), ESM);
  await writeFile(path.join(directory, 'common.cjs'), CJS);
  return { directory, run, addon: path.join('node_modules', `ticketing-${platform()}`, `ticketing.${platform()}.node`) };
}

const skip = !PREBUILT.includes(platform()) && `no package for ${platform()}`;

test('the packed package installs without a compiler and works from ESM and CommonJS', { skip }, async (t) => {
  const { directory, run, addon } = await install(t);
  const installed = path.join(directory, 'node_modules', 'ticketing');
  assert.deepEqual((await readdir(installed)).sort(), ['LICENSE', 'README.md', 'fencing.js', 'fencing.mjs', 'index.js', 'index.mjs', 'lib', 'nestjs.js', 'nestjs.mjs', 'node-cron.js', 'node-cron.mjs', 'package.json', 'testing.js', 'testing.mjs', 'types']);
  assert.doesNotMatch(run('readelf', ['--section-headers', '--wide', addon]), /\.debug_(info|line)/);

  const { addr } = await startServer(t);
  assert.equal(run(process.execPath, ['esm.mjs', addr]), 'true true\n');
  assert.equal(run(process.execPath, ['common.cjs', addr]), 'bigint\n');

  // The fencing entry point has a single instance across ESM and CommonJS.
  const fence = "import { StaleToken } from 'ticketing/fencing'; import { createRequire } from 'node:module'; console.log(StaleToken === createRequire(import.meta.url)('ticketing/fencing').StaleToken)";
  await writeFile(path.join(directory, 'fence.mjs'), fence);
  assert.equal(run(process.execPath, ['fence.mjs']), 'true\n');

  // No framework is installed with the package.
  assert.throws(() => run(process.execPath, ['-e', "import('ticketing/nestjs')"], { stdio: 'pipe' }), /run `npm install @nestjs\/common`/);

  // Without the platform package, the error names it.
  await rm(path.join(directory, 'node_modules', `ticketing-${platform()}`), { recursive: true });
  const output = run(process.execPath, ['-e', "try { require('ticketing') } catch (error) { console.log(error.message) }"]);
  assert.match(output, new RegExp(`ticketing-${platform()}.*optional.*serverExternalPackages`));
});

test('the client and server packages run a test without a compiler', { skip }, async (t) => {
  const { directory, run } = await packed(t);
  // Use the debug binaries, because a release build takes many minutes.
  run(process.execPath, [path.join(repository, 'packages', 'node', 'pack.mjs'), directory], { env: { ...process.env, TICKETING_PROGRAMS: built } });

  await installPacked({ directory, run }, 4);
  await testExample(directory, { PATH: '' });

  // The installed binaries propagate signals and exit codes.
  const bin = path.join(directory, 'node_modules', '.bin');
  assert.deepEqual(run(path.join(bin, 'ticketing'), ['--version']).split(/\s/, 2), ['ticketing', version]);
  const server = new Process(t, path.join(bin, 'ticketing-server'), ['--in-memory', '--listen', '127.0.0.1:0']);
  const [, addr] = await server.line(/listening client=(\S+)/);
  assert.equal(run(path.join(bin, 'ticketing'), ['--server', addr, 'hold', 'k', '--', 'echo', 'ours']), 'ours\n');
  assert.throws(() => run(path.join(bin, 'ticketing'), ['--server', addr, 'hold', 'k', '--', 'sh', '-c', 'exit 7']), { status: 7 });
  const { code, text } = await server.stop('SIGTERM');
  assert.deepEqual([code, /stopping/.test(text)], [0, true]);
});

test('a bundle runs with the package bundled or external', { skip }, async (t) => {
  const { directory, run, addon } = await install(t);
  const { addr } = await startServer(t);
  const common = { absWorkingDir: directory, bundle: true, platform: 'node', logLevel: 'error' };

  // Run the bundle in another directory, first without and then with the addon.
  await build({ ...common, entryPoints: ['common.cjs'], outfile: 'alone/app.js' });
  const elsewhere = await temporary(t);
  await cp(path.join(directory, 'alone'), elsewhere, { recursive: true });
  const app = path.join(elsewhere, 'app.js');
  assert.throws(() => run(process.execPath, [app, addr], { stdio: 'pipe' }), new RegExp(`copy ${path.basename(addon)} next to the bundle`));
  await cp(path.join(directory, addon), path.join(elsewhere, path.basename(addon)));
  assert.equal(run(process.execPath, [app, addr]), 'bigint\n');

  // An ES module has no `require` or `__filename`. It is imported, so that it is not the entry point either.
  const imports = "import 'ticketing'; import 'ticketing/fencing'; import 'ticketing/testing'; import './common.cjs';";
  await build({ ...common, format: 'esm', stdin: { contents: imports, resolveDir: directory }, outfile: path.join(elsewhere, 'app.mjs') });
  assert.equal(run(process.execPath, ['-e', 'import(process.argv[1])', path.join(elsewhere, 'app.mjs'), addr]), 'bigint\n');

  await build({ ...common, format: 'esm', external: ['ticketing'], entryPoints: ['esm.mjs'], outfile: 'external/app.mjs' });
  assert.equal(run(process.execPath, ['external/app.mjs', addr]), 'true true\n');
});

test('every package has the workspace version', () => {
  const [, version] = readFileSync(path.join(repository, 'Cargo.toml'), 'utf8').match(/^\[workspace\.package\]\nversion = "(.*)"$/m);
  for (const directory of ['.', '../../packages/node']) {
    assert.equal(require(path.join(packageRoot, directory, 'package.json')).version, version, directory);
  }
  assert.equal(require('../package-lock.json').packages[''].version, version);
});

test('every packed platform is an optional dependency that npm can select', async (t) => {
  const directory = await temporary(t);
  const run = (...args) => execFileSync(args[0], args.slice(1), { cwd: directory, env: { ...process.env, TICKETING_PACKAGE_NAME: 'renamed' } });
  const manifest = (name) => JSON.parse(run('tar', '-xzOf', `${name}-${version}.tgz`, 'package/package.json'));
  await writeFile(path.join(directory, 'addon'), '');
  run(process.execPath, path.join(packageRoot, 'scripts', 'pack.mjs'), '.', 'linux-arm64-musl', 'addon', 'darwin-x64', 'addon');

  const { optionalDependencies } = manifest('renamed');
  assert.deepEqual(optionalDependencies, { 'renamed-linux-arm64-musl': version, 'renamed-darwin-x64': version });
  assert.deepEqual(Object.keys(optionalDependencies).map(manifest).map(({ main, os, cpu, libc }) => [main, os, cpu, libc]), [
    ['ticketing.linux-arm64-musl.node', ['linux'], ['arm64'], ['musl']],
    ['ticketing.darwin-x64.node', ['darwin'], ['x64'], undefined],
  ]);

  // Without the addon, the advice covers both the plain name and the alias.
  run('tar', '-xzf', `renamed-${version}.tgz`);
  const output = run(process.execPath, '-e', "try { require('./package') } catch (error) { console.log(error.message) }");
  if (!skip) assert.match(String(output), /\['ticketing', 'renamed'\]/);
});

test('the error on an unsupported platform names it and the remedy', () => {
  const program = "Object.defineProperty(process, 'arch', { value: 'vax' }); require('./')";
  const citesAPage = ({ message }) => existsSync(path.join(repository, message.match(/\w+-vax.* (\S+\.md)/)[1]));
  assert.throws(() => execFileSync(process.execPath, ['-e', program], { cwd: packageRoot, stdio: 'pipe' }), citesAPage);
});
