// What the test needs: a cluster, holders of locks, and a browser.

import assert from 'node:assert/strict';
import { spawn } from 'node:child_process';
import { accessSync, constants } from 'node:fs';
import path from 'node:path';
import { createInterface } from 'node:readline';
import { setTimeout as sleep } from 'node:timers/promises';
import { fileURLToPath } from 'node:url';

import { chromium } from 'playwright-core';

/** Generous: other work may fill the machine. */
export const PATIENCE_MS = 30_000;

/** Where cargo put what it built. */
export const built = process.env.TICKETING_BUILT ?? fileURLToPath(new URL('../../target/debug', import.meta.url));

/** Waits until `condition` gives something true, and returns that. */
export async function until(what, condition) {
  const deadline = performance.now() + PATIENCE_MS;
  for (;;) {
    const seen = await condition();
    if (seen) return seen;
    assert.ok(performance.now() < deadline, `never came: ${what}`);
    await sleep(20);
  }
}

/** A cluster of three on this machine, whose nodes are started again when they end. */
export async function startCluster(t) {
  // Its leader is to stay, also when a browser holds it up.
  const env = { ...process.env, TICKETING_PEER_ROUND_TRIP: '500' };
  const child = spawn(path.join(built, 'ticketing-server'), ['dev', '--nodes', '3'], { env, stdio: ['ignore', 'pipe', 'inherit'] });
  const ended = new Promise((resolve, reject) => child.on('error', reject).on('close', resolve));
  t.after(() => {
    // It ends its nodes, once it runs.
    child.kill('SIGCONT');
    child.kill('SIGTERM');
    return ended;
  });
  const nodes = [];
  for await (const line of createInterface({ input: child.stdout })) {
    const node = line.match(/node (\w+) +clients (\S+) +admin (\S+) +process (\d+)/);
    if (node) nodes.push({ slot: node[1], client: node[2], admin: `http://${node[3]}`, pid: Number(node[4]) });
    if (line.includes('Take a lock')) break;
  }
  assert.equal(nodes.length, 3);
  return { nodes, supervisor: child, clients: nodes.map((node) => node.client).join(',') };
}

/** Acquires a lock, which stays held until its lease ends; or waits for it as long as the test goes on. */
export function acquire(t, cluster, key) {
  const args = ['--server', cluster.clients, 'acquire', '--lease', '200', '--wait', '200', key];
  const child = spawn(path.join(built, 'ticketing'), args, { stdio: 'ignore' });
  t.after(() => child.kill('SIGKILL'));
}

/** The browser's program; `undefined`: there is none. */
export function findChromium() {
  const names = ['chromium', 'chromium-browser', 'google-chrome'];
  const places = (process.env.PATH ?? '').split(path.delimiter).flatMap((folder) => names.map((name) => path.join(folder, name)));
  return [process.env.CHROMIUM, ...places].find((place) => {
    try {
      accessSync(place, constants.X_OK);
      return true;
    } catch {
      return false;
    }
  });
}

/** A browser that asks nobody but the server. */
export async function openBrowser(t, executablePath) {
  const args = ['--disable-quic', '--disable-background-networking', '--disable-component-update', '--disable-sync'];
  const browser = await chromium.launch({ executablePath, args });
  t.after(() => browser.close());
  return browser;
}
