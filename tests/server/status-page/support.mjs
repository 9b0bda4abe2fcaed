// Test fixtures: a cluster, lock holders, a browser and its pages.

import assert from 'node:assert/strict';
import { spawn } from 'node:child_process';
import { accessSync, constants, mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { createInterface } from 'node:readline';
import { setTimeout as sleep } from 'node:timers/promises';
import { fileURLToPath } from 'node:url';

import axe from 'axe-core';
import { chromium } from 'playwright-core';

/** Generous, to allow for a loaded machine. */
export const TIMEOUT_MS = 30_000;

/** The directory of the workspace binaries. */
export const built = process.env.TICKETING_BUILT ?? fileURLToPath(new URL('../../../target/debug', import.meta.url));

/** Waits until `condition` returns a truthy value, and returns it. */
export async function until(what, condition) {
  const deadline = performance.now() + TIMEOUT_MS;
  for (;;) {
    const seen = await condition();
    if (seen) return seen;
    assert.ok(performance.now() < deadline, `timed out waiting for ${what}`);
    await sleep(20);
  }
}

/** Starts a local three-node cluster whose nodes are restarted when they exit. `settings` are environment variables. */
export async function startCluster(t, settings = {}) {
  // Long election timeouts keep the leader stable while the browser loads the machine.
  const env = { ...process.env, TICKETING_PEER_ROUND_TRIP: '500', ...settings };
  const child = spawn(path.join(built, 'ticketing-server'), ['dev', '--json'], { env, stdio: ['ignore', 'pipe', 'inherit'] });
  const ended = new Promise((resolve, reject) => child.on('error', reject).on('close', resolve));
  t.after(() => {
    // The supervisor must be running to stop its nodes.
    child.kill('SIGCONT');
    child.kill('SIGTERM');
    return ended;
  });
  const { value: line } = await createInterface({ input: child.stdout })[Symbol.asyncIterator]().next();
  assert.ok(line, 'the cluster did not start');
  const nodes = JSON.parse(line).nodes.map(({ name, client, admin, pid }) => ({ slot: name, client, admin: `http://${admin}`, pid }));
  return { nodes, supervisor: child, clients: nodes.map((node) => node.client).join(',') };
}

/** The secret in the file `name` of `writeTenants`. */
export const secretOf = (name) => `the-test-s3cret-of-${name}`;

/** Creates a temporary directory with a tenants file, the secret `admin` and further `secrets`. */
export function writeTenants(t, policy, secrets) {
  const directory = mkdtempSync(path.join(tmpdir(), 'ticketing-'));
  t.after(() => rmSync(directory, { recursive: true }));
  writeFileSync(path.join(directory, 'tenants.toml'), policy);
  for (const name of ['admin', ...secrets]) writeFileSync(path.join(directory, name), secretOf(name), { mode: 0o600 });
  return directory;
}

/** Starts a standalone server in the directory `cwd`. */
async function startServer(t, cwd, ...flags) {
  const args = ['--in-memory', '--listen', '127.0.0.1:0', '--admin', '127.0.0.1:0', ...flags];
  const child = spawn(path.join(built, 'ticketing-server'), args, { cwd, stdio: ['ignore', 'ignore', 'pipe'] });
  t.after(() => child.kill('SIGKILL'));
  let log = '';
  child.stderr.on('data', (text) => (log += text));
  const [, clients, admin] = await until('the server listens', () => /listening.* client=(\S+).* admin=(\S+)\s/.exec(log));
  return { clients, admin: `http://${admin}`, secretFile: (name) => path.join(cwd, name), reload: () => child.kill('SIGHUP') };
}

/** Starts a standalone server with this tenants file. Its admin secret is `admin`, and `secrets` are further files. */
export function startWithTenants(t, policy, secrets) {
  return startServer(t, writeTenants(t, policy, secrets), '--tenants-file', 'tenants.toml', '--admin-secret-file', 'admin');
}

/** Starts a standalone server whose only secret is the file `client`. */
export function startWithClientSecret(t) {
  return startServer(t, writeTenants(t, '', ['client']), '--client-secret-file', 'client');
}

/** Acquires a lock until its lease expires, or waits for it until the test ends. */
export function acquire(t, cluster, key) {
  const args = ['--server', cluster.clients, 'acquire', '--lease', '200', '--wait', '200', key];
  const child = spawn(path.join(built, 'ticketing'), args, { stdio: 'ignore' });
  t.after(() => child.kill('SIGKILL'));
}

/** Runs a CLI command that holds a lock until the test ends. */
export function hold(t, cluster, ...command) {
  // `cat` exits when its input closes.
  const child = spawn(path.join(built, 'ticketing'), ['--server', cluster.clients, ...command, '--', 'cat'], { stdio: ['pipe', 'ignore', 'ignore'] });
  t.after(() => {
    child.stdin.destroy();
    child.kill('SIGKILL');
  });
}

/** The path of the browser, or `undefined` if none is installed. */
export function findChromium() {
  const names = ['chromium', 'chromium-browser', 'google-chrome'];
  const candidates = (process.env.PATH ?? '').split(path.delimiter).flatMap((directory) => names.map((name) => path.join(directory, name)));
  return [process.env.CHROMIUM, ...candidates].find((candidate) => {
    try {
      accessSync(candidate, constants.X_OK);
      return true;
    } catch {
      return false;
    }
  });
}

/** Launches a browser with background networking disabled. */
export async function openBrowser(t, executablePath) {
  const args = ['--disable-quic', '--disable-background-networking', '--disable-component-update', '--disable-sync'];
  const browser = await chromium.launch({ executablePath, args });
  t.after(() => browser.close());
  return browser;
}

/** Waits for a leader, and returns it. */
export async function leaderOf(cluster) {
  return until('a leader', async () => {
    for (const node of cluster.nodes) {
      const status = await (await fetch(`${node.admin}/status`, { headers: cluster.headers })).json();
      if (status.cluster?.serving) return node;
    }
  });
}

/** Opens a node's page, and collects its console errors, dialogs and foreign requests. */
export async function open(browser, node, httpCredentials) {
  const page = await browser.newPage({ viewport: { width: 1280, height: 800 }, httpCredentials });
  page.setDefaultTimeout(TIMEOUT_MS);
  const errors = [];
  page.on('console', (message) => message.type() !== 'log' && errors.push(message.text()));
  page.on('pageerror', (error) => errors.push(error.message));
  page.on('dialog', (dialog) => errors.push(`dialog: ${dialog.message()}`));
  page.on('request', (outgoing) => {
    if (!outgoing.url().startsWith(`${node.admin}/`) && !outgoing.url().startsWith('data:')) errors.push(`requested ${outgoing.url()}`);
  });
  await page.goto(node.admin);
  return { page, errors };
}

/** Runs axe with all rules, or only with `rules`. */
export async function checkAccessibility(page, what, rules) {
  // The trailing `undefined` keeps the whole library from being returned.
  await page.evaluate(`${axe.source}; undefined`);
  const { violations } = await page.evaluate((runOnly) => globalThis.axe.run(runOnly ? { runOnly } : {}), rules);
  const found = violations.map(({ id, nodes }) => `${id}: ${nodes.map(({ html }) => html.slice(0, 200)).join(' | ')}`);
  assert.deepEqual(found, [], what);
}
