// Tests the status page in a browser against a real cluster, including a leader failure.

import assert from 'node:assert/strict';
import { execFile } from 'node:child_process';
import { request } from 'node:http';
import path from 'node:path';
import { test } from 'node:test';
import { promisify } from 'node:util';

import { acquire, built, checkAccessibility, findChromium, hold, leaderOf, open, openBrowser, secretOf, TIMEOUT_MS, startCluster, startWithTenants, until } from './support.mjs';

/** A key with markup, shell metacharacters and control characters. */
const HOSTILE = `<img/src=x/onerror=alert(1)>it's"$HOME"\u202e\u001b[31m`;

const chromium = findChromium();

/** Fetches a URL with the given `host` header. Returns the status, headers and body. */
function get(url, host) {
  return new Promise((resolve, reject) => {
    const outgoing = request(url, { headers: { host } }, async (response) => {
      const parts = await response.toArray();
      resolve({ status: response.statusCode, headers: response.headers, body: Buffer.concat(parts).toString() });
    });
    outgoing.on('error', reject).end();
  });
}

/** The words in the matching elements that wrap across lines. Runs in the page. */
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

test('the status page', async (t) => {
  assert.ok(chromium, 'requires Chromium on PATH, or its path in CHROMIUM');
  const cluster = await startCluster(t);
  const leader = await leaderOf(cluster);
  const follower = cluster.nodes.find((node) => node !== leader);
  for (const key of ['payroll', HOSTILE]) {
    const fetchLock = () => fetch(`${leader.admin}/locks/${encodeURIComponent(key)}`);
    acquire(t, cluster, key);
    await until(key, async () => (await fetchLock()).ok);
    acquire(t, cluster, key);
    await until(`a waiter for ${key}`, async () => (await (await fetchLock()).json()).waiters === 1);
  }

  const browser = await openBrowser(t, chromium);
  const [atLeader, atFollower] = await Promise.all([open(browser, leader), open(browser, follower)]);
  const { page } = atLeader;

  await t.test('shows the leader and the contended locks', async () => {
    await page.locator('#headline', { hasText: 'This node is the leader' }).waitFor();
    await page.locator('#held tr', { hasText: 'payroll' }).waitFor();
    const rest = cluster.nodes.filter((node) => node !== leader);
    // On a loaded machine, a member is correctly reported as slow.
    for (const { client } of rest) await page.locator('#members tr', { hasText: client }).locator('.state', { hasText: /healthy|slow/ }).waitFor();
    // The page points to the CLI for the other members' limits and certificates.
    await page.locator('#others', { hasText: 'ticketing status --admin' }).waitFor();
    await atFollower.page.locator('#headline', { hasText: `The leader is ${leader.slot}.` }).waitFor();
    await atFollower.page.locator('#notice[data-state=ok]').waitFor();
    await atFollower.page.locator('#members tr', { hasText: '(this node)' }).locator('[data-state=ok]').waitFor();
    await atFollower.page.locator('#advice', { hasText: new RegExp(`Node ${leader.slot} .*${leader.client}.* ${leader.admin}/ on the same machine`) }).waitFor();
    assert.equal(await atFollower.page.locator('#advice a').getAttribute('href'), `${leader.admin}/`);
    for (const part of ['#locks', '#skip', '#tenants']) assert.ok(await atFollower.page.locator(part).isHidden(), part);
  });

  await t.test('leads from the oldest waiter to its key, and from a holder to the key that it waits for', async (t) => {
    await atFollower.page.locator('#verdict', { hasText: 'Nothing needs attention on this node' }).waitFor();
    await page.locator('#oldest-key', { hasText: /payroll|<img/ }).click();
    await page.locator('#waiting', { hasText: '1' }).waitFor();
    hold(t, cluster, 'hold', 'ledger', '--key', 'payroll', '--wait', '200');
    await page.locator('#held a', { hasText: 'ledger' }).click();
    await page.locator('#holder', { hasText: /^cat@.*\[\d+\] at / }).waitFor();
    await page.locator('#awaited a', { hasText: 'payroll' }).click();
    await page.locator('#lock-name', { hasText: 'payroll' }).waitFor();
    await page.click('#close');
  });

  await t.test('renders a key as text, with a command that releases only that grant', async () => {
    await page.fill('#find', HOSTILE.slice(0, 9));
    await page.locator('#lock-name', { hasText: `<img/src=x/onerror=alert(1)>it's"$HOME"\\u{202e}\\u{1b}[31m` }).waitFor();
    assert.equal(await page.locator('img').count(), 0);
    await page.click('#force summary');
    await page.fill('#reason', `the host is gone; it's "$HOME"`);
    const token = await page.locator('#token').textContent();
    const command = await page.locator('#command').textContent();
    const environment = { ...process.env, PATH: `${built}${path.delimiter}${process.env.PATH}` };
    const { stdout } = await promisify(execFile)('bash', ['-c', command], { env: environment });
    assert.ok(stdout.includes(token), stdout);
    // The page shows that the next waiter now holds the lock.
    await until('the next holder', async () => (await page.locator('#token').textContent()) !== token);
    assert.equal(await page.locator('#waiting').textContent(), '0');
    // No command is prepared against the new holder, and the forced release is listed.
    assert.equal(await page.inputValue('#reason'), '');
    assert.ok((await page.locator('#command').isHidden()) && (await page.locator('#copy').isHidden()));
    await page.locator('#lock-state', { hasText: /Released by force at .*the host is gone.*Now held by/ }).waitFor();
    const forced = page.locator('#releases tr', { hasText: `the host is gone; it's "$HOME"` });
    assert.match(await forced.textContent(), /onerror=alert.*ticketing@.*127\.0\.0\.1/);
    // The previous holder finds out when it releases, and the page does not blame it for being late.
    const late = ['--server', cluster.clients, 'release', HOSTILE, '--token', token];
    await assert.rejects(promisify(execFile)(path.join(built, 'ticketing'), late), { code: 108 });
    await page.locator('#refusals tr', { hasText: 'released by an operator' }).waitFor();
    await page.locator('figure', { hasText: /Commit latency.*\d ms/ }).waitFor();
    await page.click('#close');
  });

  await t.test('draws the history of a free key, and lists it by waiting time', async () => {
    const cli = (...args) => promisify(execFile)(path.join(built, 'ticketing'), ['--server', cluster.clients, ...args], { env: { ...process.env, TICKETING_CLIENT_NAME: '<img/src=x>' } });
    const { token } = await (await fetch(`${leader.admin}/locks/${encodeURIComponent(HOSTILE)}`)).json();
    await cli('release', HOSTILE, '--token', token);
    await cli('acquire', HOSTILE, '--lease', '2');
    // A second page, because the browser logs the 404 of a free key as an error.
    const { page, errors } = await open(browser, leader);
    await page.locator('#waited a', { hasText: '<img/src=x/onerror' }).click();
    await page.locator('#lanes [data-kind=expired]').waitFor();
    assert.deepEqual(await page.locator('#holds .state').allTextContents(), ['expired', 'released', 'forced']);
    await page.locator('#lanes span', { hasText: '<img/src=x>' }).waitFor();
    assert.equal(await page.locator('#lanes span', { hasText: 'ticketing@' }).count(), 1, 'two runs share a lane');
    const starts = await page.evaluate(() => ['forced', 'released', 'expired'].map((end) => document.querySelector(`#lanes [data-kind=${end}]`).offsetLeft));
    assert.ok(starts[0] < starts[1] && starts[1] < starts[2], `${starts}`);
    assert.match(await page.locator('#gaps').textContent(), /Not recorded until/);
    await page.click('#close');
    await page.fill('#find', HOSTILE);
    await page.click('#count a');
    await page.locator('#lanes [data-kind=wait]').waitFor();
    assert.equal(await page.locator('img').count(), 0);
    await checkAccessibility(page, 'with a history');
    await page.setViewportSize({ width: 360, height: 700 });
    assert.equal(await page.evaluate(() => document.documentElement.scrollWidth), 360);
    assert.deepEqual(errors.filter((error) => !error.includes('404')), []);
    await page.close();
  });

  await t.test('shows keys with characters that are special in URLs', async () => {
    for (const key of ['.', '..', 'a/../b', '?#%']) {
      const { stdout } = await promisify(execFile)(path.join(built, 'ticketing'), ['--server', cluster.clients, 'acquire', key, '--token-only']);
      await page.fill('#find', key);
      await page.locator('#token', { hasText: stdout.trim() }).waitFor();
    }
    await page.click('#close');
  });

  await t.test('shows the holders of a semaphore, and the value of a leader as text', async (t) => {
    const fetchLock = async (key) => {
      const response = await fetch(`${leader.admin}/locks/${key}`);
      return response.ok ? response.json() : {};
    };
    for (let holder = 0; holder < 2; holder++) hold(t, cluster, 'hold', 'builds', '--limit', '3');
    hold(t, cluster, 'elect', 'scheduler', '--value', HOSTILE);
    await until('the holders', async () => (await fetchLock('builds')).holder_count === 2 && (await fetchLock('scheduler')).value);
    await page.fill('#find', 'builds');
    await page.locator('#holder-count', { hasText: '2 of at most 3' }).waitFor();
    assert.equal(await page.locator('#holders tbody tr').count(), 2);
    await page.locator('#leaders tr', { hasText: /scheduler.*<img/ }).waitFor();
    assert.equal(await page.locator('#leaders tbody tr').count(), 1);
    await page.fill('#find', 'scheduler');
    await page.locator('#value', { hasText: `<img/src=x/onerror=alert(1)>it's"$HOME"\\u{202e}\\u{1b}[31m` }).waitFor();
    assert.equal(await page.locator('img').count(), 0);
    assert.ok(await page.locator('#holders').isHidden());
    await page.click('#close');
  });

  await t.test('shows a membership change until it is aborted', async () => {
    const post = async (route) => (await fetch(leader.admin + route, { method: 'POST', headers: { 'ticketing-operator': 'test' } })).ok;
    assert.ok(await page.locator('#plan').isHidden());
    await until('the plan', () => post(`/replace/${follower.slot}`));
    await page.locator('#plan', { hasText: `replacing ${follower.slot}: joining` }).waitFor();
    await until('the abort', () => post('/abort-plan'));
    await page.locator('#plan').waitFor({ state: 'hidden' });
  });

  await t.test('is keyboard-operable and accessible', async () => {
    await page.reload();
    // The tables are empty until the first snapshot arrives.
    await page.locator('#headline', { hasText: 'This node is the leader' }).waitFor();
    await page.keyboard.press('Tab');
    await page.keyboard.press('Enter');
    await page.keyboard.type('payroll');
    await page.locator('#lock-name', { hasText: 'payroll' }).waitFor();
    assert.ok(await page.locator('#limits').isHidden());
    await page.press('#force summary', 'Enter');
    await page.locator('#command').waitFor();
    await page.press('#limits-summary', 'Enter');
    await page.locator('#limits').waitFor();
    await checkAccessibility(page, 'at the leader');
    await page.emulateMedia({ colorScheme: 'dark' });
    await checkAccessibility(page, 'in dark mode', ['color-contrast']);
    await checkAccessibility(atFollower.page, 'at a follower');
    await page.setViewportSize({ width: 360, height: 700 });
    assert.equal(await page.evaluate(() => document.documentElement.scrollWidth), 360, 'nothing is wider than a phone');
    assert.deepEqual(await page.evaluate(brokenWords, '#limits th, #members thead th'), []);
  });

  await t.test('gives no verdict to a viewer over the limit', async () => {
    const extra = await browser.newPage();
    extra.setDefaultTimeout(TIMEOUT_MS);
    await extra.route('**/events', (route) => route.fulfill({ contentType: 'text/event-stream', body: 'event: full\ndata: full\n\n' }));
    await extra.goto(leader.admin);
    await extra.locator('#notice:has(#verdict:empty)', { hasText: 'Too many viewers' }).waitFor();
    await extra.close();
  });

  await t.test('reveals no keys to a cross-site page', async () => {
    for (const route of ['/', '/events']) {
      const { status, headers, body } = await get(leader.admin + route, 'evil.example');
      assert.equal(status, 403, route);
      assert.ok(!body.includes('payroll') && /host header must be/.test(body), body);
      if (route === '/') assert.match(headers['content-security-policy'], /default-src 'none'.*frame-ancestors 'none'/);
    }
  });

  assert.deepEqual([atLeader.errors, atFollower.errors], [[], []]);

  await t.test('points to the other nodes when the leader dies, and reconnects after its restart', async () => {
    // Otherwise the supervisor would restart the node immediately.
    cluster.supervisor.kill('SIGSTOP');
    process.kill(leader.pid, 'SIGKILL');
    await page.locator('#headline', { hasText: 'has not responded since' }).waitFor();
    assert.match(await page.locator('#advice').textContent(), new RegExp(follower.client));
    assert.ok(await page.locator('#states').isHidden(), 'the last known states are out of date');
    const others = cluster.nodes.filter((node) => node !== leader).map(({ slot }) => slot);
    const next = new RegExp(`This node is the leader|The leader is [${others.join('')}]\\.`);
    await atFollower.page.locator('#headline', { hasText: next }).waitFor();
    const successor = await leaderOf({ nodes: cluster.nodes.filter((node) => node !== leader) });
    const successorPage = successor === follower ? atFollower.page : (await open(browser, successor)).page;
    await successorPage.locator('#warnings li', { hasText: `Member ${leader.slot} is unreachable` }).waitFor();
    assert.equal(await successorPage.locator('#verdict').textContent(), 'Needs attention');
    cluster.supervisor.kill('SIGCONT');
    await page.locator('#headline', { hasText: /This node is (the leader|a follower)/ }).waitFor();
    assert.deepEqual(atFollower.errors, []);
  });
});

test('the status page with a running job, and then without a quorum', async (t) => {
  assert.ok(chromium, 'requires Chromium on PATH, or its path in CHROMIUM');
  const cluster = await startCluster(t);
  const leader = await leaderOf(cluster);
  const { page, errors } = await open(await openBrowser(t, chromium), leader);
  await promisify(execFile)(path.join(built, 'ticketing'), ['--server', cluster.clients, 'hold', 'report', '--hold-at-least', '200', '--', 'true']);
  hold(t, cluster, 'elect', 'scheduler', '--value', 'here');
  await page.locator('#held tr', { hasText: 'job finished' }).waitFor();
  await page.locator('#leaders tr', { hasText: 'scheduler' }).waitFor();
  await page.locator('#hold-age', { hasText: 'none' }).waitFor();
  hold(t, cluster, 'hold', 'backup');
  await page.locator('#oldest-hold', { hasText: /on backup by cat@.*\[\d+\] at / }).waitFor();
  assert.equal(await page.locator('#hold-key').getAttribute('href'), '#lock=backup');
  await promisify(execFile)(path.join(built, 'ticketing'), ['--server', cluster.clients, 'acquire', 'orphan', '--lease', '250']);
  await page.locator('#held tr', { hasText: /orphan[^]*connection closed .* ago/ }).waitFor();
  assert.equal(await page.locator('#held tr', { hasText: 'connection closed' }).count(), 1);

  cluster.supervisor.kill('SIGSTOP');
  const others = cluster.nodes.filter((node) => node !== leader);
  for (const { pid } of others) process.kill(pid, 'SIGKILL');
  // The leader stops serving once a commit has been pending for 10 s, which no admin connection outlasts.
  const status = async () => (await fetch(`${leader.admin}/status`, { headers: { connection: 'close' } })).json();
  await until('the leader stops serving', async () => !(await status()).cluster.serving);
  // The server repeats a snapshot for up to a second.
  for (let snapshots = 0; snapshots < 2; snapshots++) {
    const moment = await page.locator('#moment').textContent();
    await page.locator('#moment', { hasNotText: moment }).waitFor();
  }
  assert.equal(await page.locator('#headline').textContent(), 'Not ready: cannot reach a quorum.');
  assert.equal(await page.locator('#advice').textContent(), '');
  assert.deepEqual((await page.locator('#members [data-state=error]').allTextContents()).sort(), ['no quorum', 'unreachable', 'unreachable']);
  for (const { slot } of others) await page.locator('#warnings li', { hasText: `Member ${slot} is unreachable` }).waitFor();
  assert.deepEqual(errors, []);
});

test('the status page with tenants', async (t) => {
  assert.ok(chromium, 'requires Chromium on PATH, or its path in CHROMIUM');
  const policy = `
    tenant.mail = { prefixes = ['mail/'], max_held = 1000 }
    tenant.shop = { prefixes = ['shop/'], max_held = 1, max_waiters = 5 }
    credential.shop-web = { tenant = 'shop', secret_file = 'shop', acquire = ['shop/'] }`;
  const server = await startWithTenants(t, policy, ['shop']);
  const { page, errors } = await open(await openBrowser(t, chromium), server, { username: 'any', password: secretOf('admin') });
  const lock = (key) => hold(t, server, '--secret-file', server.secretFile('shop'), 'hold', '--wait', '200', '--lease', '200', key);
  const quota = (tenant, column, hasText) => page.locator(`#quotas tr[data-key=${tenant}] td:nth-of-type(${column})`, { hasText });
  lock('shop/seat');
  await page.locator('#held tr', { hasText: /shop\/seat.*\(shop-web\)/ }).waitFor();
  for (const key of ['shop/seat', 'shop/other']) lock(key);

  await quota('shop', 1, /^1 of 1\s*\d+ rejected$/).locator('.bar[data-state=error]').waitFor();
  await quota('shop', 2, /^1 of 5$/).waitFor();
  await quota('mail', 1, /^0 of 1.000$/).waitFor();
  assert.equal(await page.locator('#quotas tbody tr').first().getAttribute('data-key'), 'shop');
  await page.locator('#held a').click();
  await page.locator('#credential', { hasText: 'shop-web' }).waitFor();
  await page.locator('#queue tr', { hasText: '(shop-web)' }).waitFor();
  for (const width of [1280, 360]) {
    await page.setViewportSize({ width, height: 900 });
    await checkAccessibility(page, `${width} pixels`);
    assert.ok(await page.evaluate(() => document.documentElement.scrollWidth <= innerWidth), `the page fits ${width} pixels`);
  }
  assert.deepEqual(errors, []);
});
