// The status page as a person uses it: in a browser, at a real cluster, whose leader dies meanwhile.

import assert from 'node:assert/strict';
import { execFile } from 'node:child_process';
import { request } from 'node:http';
import path from 'node:path';
import { test } from 'node:test';
import { promisify } from 'node:util';

import axe from 'axe-core';

import { acquire, built, findChromium, openBrowser, PATIENCE_MS, startCluster, until } from './support.mjs';

/** What a page would do with it if it were markup, a shell if it were a command, and a reader if it were seen. */
const HOSTILE = `<img/src=x/onerror=alert(1)>it's"$HOME"\u202e\u001b[31m`;

const chromium = findChromium();
const skip = chromium ? false : 'there is no Chromium on PATH, nor named by CHROMIUM';

/** Status, headers and body of a page, for a caller that names the server so. */
function get(url, host) {
  return new Promise((resolve, reject) => {
    const asked = request(url, { headers: { host } }, async (answer) => {
      const parts = await answer.toArray();
      resolve({ status: answer.statusCode, headers: answer.headers, body: Buffer.concat(parts).toString() });
    });
    asked.on('error', reject).end();
  });
}

/** The words in these elements that do not stand on one line, in the page. */
function brokenWords(selector) {
  const broken = [];
  for (const element of document.querySelectorAll(selector)) {
    const texts = document.createTreeWalker(element, NodeFilter.SHOW_TEXT);
    while (texts.nextNode()) {
      for (const { 0: word, index } of texts.currentNode.data.matchAll(/\w+/g)) {
        const range = document.createRange();
        range.setStart(texts.currentNode, index);
        range.setEnd(texts.currentNode, index + word.length);
        if (range.getClientRects().length > 1) broken.push(word);
      }
    }
  }
  return broken;
}

async function leaderOf(cluster) {
  return until('a leader', async () => {
    for (const node of cluster.nodes) {
      const status = await (await fetch(`${node.admin}/status`)).json();
      if (status.cluster?.serving) return node;
    }
  });
}

/** A page at a node, and all that it has complained of. */
async function open(browser, node) {
  const page = await browser.newPage({ viewport: { width: 1280, height: 900 } });
  page.setDefaultTimeout(PATIENCE_MS);
  const complaints = [];
  page.on('console', (message) => message.type() !== 'log' && complaints.push(message.text()));
  page.on('pageerror', (error) => complaints.push(error.message));
  page.on('dialog', (dialog) => complaints.push(`dialog: ${dialog.message()}`));
  page.on('request', (asked) => {
    if (!asked.url().startsWith(`${node.admin}/`) && !asked.url().startsWith('data:')) complaints.push(`asked for ${asked.url()}`);
  });
  await page.goto(node.admin);
  return { page, complaints };
}

/** By all rules, or by these. */
async function checkAccessibility(page, what, rules) {
  // Without the last word all of it would come back.
  await page.evaluate(`${axe.source}; undefined`);
  const { violations } = await page.evaluate((runOnly) => globalThis.axe.run(runOnly ? { runOnly } : {}), rules);
  const found = violations.map(({ id, nodes }) => `${id}: ${nodes.map(({ html }) => html.slice(0, 200)).join(' | ')}`);
  assert.deepEqual(found, [], what);
}

test('the status page', { skip }, async (t) => {
  const cluster = await startCluster(t);
  const leader = await leaderOf(cluster);
  const follower = cluster.nodes.find((node) => node !== leader);
  for (const key of ['payroll', HOSTILE]) {
    const look = () => fetch(`${leader.admin}/locks/${encodeURIComponent(key)}`);
    acquire(t, cluster, key);
    await until(key, async () => (await look()).ok);
    acquire(t, cluster, key);
    await until(`a waiter for ${key}`, async () => (await (await look()).json()).waiters === 1);
  }

  const browser = await openBrowser(t, chromium);
  const [there, elsewhere] = await Promise.all([open(browser, leader), open(browser, follower)]);
  const { page } = there;

  await t.test('shows who leads, and who is waited for', async () => {
    await page.locator('#headline', { hasText: 'This node leads' }).waitFor();
    await page.locator('#queues tr', { hasText: 'payroll' }).waitFor();
    const rest = cluster.nodes.filter((node) => node !== leader);
    for (const { client } of rest) await page.locator('#members tr', { hasText: client }).locator('[data-state=well]').waitFor();
    // Of what ends soon elsewhere it does not know.
    await page.locator('#others', { hasText: 'ticketing status --admin' }).waitFor();
    await elsewhere.page.locator('#headline', { hasText: `does not lead: ${leader.slot} does` }).waitFor();
    await elsewhere.page.locator('#notice[data-state=well]').waitFor();
    await elsewhere.page.locator('#members tr', { hasText: '(this one)' }).locator('[data-state=well]').waitFor();
    await elsewhere.page.locator('#advice', { hasText: new RegExp(`Node ${leader.slot}, .*${leader.client}.* ${leader.admin}/ on the same machine`) }).waitFor();
    assert.equal(await elsewhere.page.locator('#advice a').getAttribute('href'), `${leader.admin}/`);
    for (const part of ['#locks', '#skip']) assert.ok(await elsewhere.page.locator(part).isHidden(), part);
  });

  await t.test('shows a name as text, and a command that frees just that lock', async () => {
    await page.fill('#find', HOSTILE.slice(0, 9));
    await page.locator('#lock-name', { hasText: `<img/src=x/onerror=alert(1)>it's"$HOME"\\u{202e}\\u{1b}[31m` }).waitFor();
    assert.equal(await page.locator('img').count(), 0);
    await page.fill('#reason', `the host is gone; it's "$HOME"`);
    const token = await page.locator('#token').textContent();
    const command = await page.locator('#command').textContent();
    const environment = { ...process.env, PATH: `${built}${path.delimiter}${process.env.PATH}` };
    const { stdout } = await promisify(execFile)('bash', ['-c', command], { env: environment });
    assert.ok(stdout.includes(token), stdout);
    // The next one in the queue has it, and the page tells so.
    await until('the next holder', async () => (await page.locator('#token').textContent()) !== token);
    assert.equal(await page.locator('#waiting').textContent(), '0');
    // No command against the next one stands ready, and what was done can be seen.
    assert.equal(await page.inputValue('#reason'), '');
    assert.ok((await page.locator('#command').isHidden()) && (await page.locator('#copy').isHidden()));
    await page.locator('#lock-state', { hasText: /It was freed by force at .*the host is gone.*It is held by/ }).waitFor();
    const freed = page.locator('#releases tr', { hasText: `the host is gone; it's "$HOME"` });
    assert.match(await freed.textContent(), /onerror=alert.*ticketing@.*127\.0\.0\.1/);
    // Its holder hears of it when it releases the lock, and was not late.
    const late = ['--server', cluster.clients, 'release', HOSTILE, '--token', token];
    await assert.rejects(promisify(execFile)(path.join(built, 'ticketing'), late), { code: 108 });
    await page.locator('#refusals tr', { hasText: 'an operator had freed it' }).waitFor();
    await page.locator('figure', { hasText: /Commit by a majority.*\d ms/ }).waitFor();
    await page.click('#close');
  });

  await t.test('shows locks whose names mean something in an address', async () => {
    for (const key of ['.', '..', 'a/../b', '?#%']) {
      const { stdout } = await promisify(execFile)(path.join(built, 'ticketing'), ['--server', cluster.clients, 'acquire', key, '--token-only']);
      await page.fill('#find', key);
      await page.locator('#token', { hasText: stdout.trim() }).waitFor();
    }
    await page.click('#close');
  });

  await t.test('can be used without a mouse, and by everybody', async () => {
    await page.reload();
    // Its tables are empty until it has heard of the server.
    await page.locator('#headline', { hasText: 'This node leads' }).waitFor();
    await page.keyboard.press('Tab');
    await page.keyboard.press('Enter');
    await page.keyboard.type('payroll');
    await page.locator('#lock-name', { hasText: 'payroll' }).waitFor();
    await checkAccessibility(page, 'at the leader');
    await page.emulateMedia({ colorScheme: 'dark' });
    await checkAccessibility(page, 'in the dark', ['color-contrast']);
    await checkAccessibility(elsewhere.page, 'at a node that does not lead');
    await page.setViewportSize({ width: 360, height: 700 });
    assert.equal(await page.evaluate(() => document.documentElement.scrollWidth), 360, 'nothing is wider than a phone');
    assert.deepEqual(await page.evaluate(brokenWords, '#limits th, #members thead th'), []);
  });

  await t.test('tells no names to a page of another site', async () => {
    for (const route of ['/', '/events']) {
      const { status, headers, body } = await get(leader.admin + route, 'evil.example');
      assert.equal(status, 403, route);
      assert.ok(!body.includes('payroll') && /names no address/.test(body), body);
      if (route === '/') assert.match(headers['content-security-policy'], /default-src 'none'.*frame-ancestors 'none'/);
    }
  });

  assert.deepEqual([there.complaints, elsewhere.complaints], [[], []]);

  await t.test('says where to go when the leader dies, and comes back with it', async () => {
    // It would start the node again at once.
    cluster.supervisor.kill('SIGSTOP');
    process.kill(leader.pid, 'SIGKILL');
    await page.locator('#headline', { hasText: 'has not answered since' }).waitFor();
    assert.match(await page.locator('#advice').textContent(), new RegExp(follower.client));
    const others = cluster.nodes.filter((node) => node !== leader).map(({ slot }) => slot);
    const next = new RegExp(`This node leads|does not lead: [${others.join('')}] does`);
    await elsewhere.page.locator('#headline', { hasText: next }).waitFor();
    const heir = await leaderOf({ nodes: cluster.nodes.filter((node) => node !== leader) });
    const told = heir === follower ? elsewhere.page : (await open(browser, heir)).page;
    await told.locator('#warnings li', { hasText: `Member ${leader.slot} does not answer` }).waitFor();
    cluster.supervisor.kill('SIGCONT');
    await page.locator('#headline', { hasText: /This node (leads|does not lead)/ }).waitFor();
    assert.deepEqual(elsewhere.complaints, []);
  });
});
