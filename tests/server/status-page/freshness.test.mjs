// The status page shows the current state, or says why it cannot.

import assert from 'node:assert/strict';
import { execFile } from 'node:child_process';
import { writeFileSync } from 'node:fs';
import path from 'node:path';
import { test } from 'node:test';
import { setTimeout as sleep } from 'node:timers/promises';
import { promisify } from 'node:util';

import { built, findChromium, hold, open, openBrowser, secretOf, startWithClientSecret } from './support.mjs';

const chromium = findChromium();

test('the status page of a server with a client secret', async (t) => {
  assert.ok(chromium, 'requires Chromium on PATH, or its path in CHROMIUM');
  const server = await startWithClientSecret(t);
  const secretFile = server.secretFile('client');
  const env = { ...process.env, PATH: `${built}${path.delimiter}${process.env.PATH}`, TICKETING_CLIENT_SECRET_FILE: secretFile };
  const run = async (program, ...args) => (await promisify(execFile)(program, args, { env })).stdout.trim();
  const acquire = (key) => run('ticketing', '--server', server.clients, 'acquire', key, '--lease', '200', '--token-only');
  const cycle = (key) => run('ticketing', '--server', server.clients, 'hold', key, '--', 'true');
  const credentials = { username: 'any', password: await run('ticketing', 'admin-password') };
  const browser = await openBrowser(t, chromium);

  /** Opens a page for one test, and selects `key`. */
  async function select(t, key) {
    const { page } = await open(browser, server, credentials);
    t.after(() => page.close());
    await page.locator('#headline', { hasText: 'is granting locks' }).waitFor();
    await page.evaluate((key) => (location.hash = `#lock=${key}`), key);
    return page;
  }

  await t.test('follows a selected key from free to held and back', async (t) => {
    const page = await select(t, 'payroll');
    for (let round = 0; round < 2; round++) {
      await page.locator('#lock-state', { hasText: 'Not held' }).waitFor();
      const token = await acquire('payroll');
      await page.locator('#token:visible', { hasText: token }).waitFor();
      assert.doesNotMatch(await page.locator('#lock-state').textContent(), /Not held/);
      await run('ticketing', '--server', server.clients, 'release', 'payroll', '--token', token);
    }
  });

  await t.test('follows a selected key whose responses are slower than the refreshes', async (t) => {
    const page = await select(t, 'slow');
    await page.locator('#lock-state', { hasText: 'Not held' }).waitFor();
    await page.route('**/locks/*', (route) => sleep(2500).then(() => route.continue()).catch(() => {}));
    await page.locator('#token:visible', { hasText: await acquire('slow') }).waitFor();
  });

  await t.test('works with the password in its URL', async (t) => {
    await cycle('report');
    const token = await acquire('report');
    const { page, errors } = await open(browser, { admin: server.admin.replace('//', `//any:${credentials.password}@`) });
    t.after(() => page.close());
    await page.locator('#headline', { hasText: 'is granting locks' }).waitFor();
    await page.fill('#find', 'rep');
    await page.locator('#count', { hasText: '1 held lock matches' }).waitFor();
    await page.locator('#token', { hasText: token }).waitFor();
    await page.locator('#holds .state', { hasText: 'released' }).waitFor();
    await page.click('#orders [data-sort=age]');
    await page.locator('#orders [data-sort=age][aria-current]').waitFor();
    assert.ok(!(await page.locator('#command').textContent()).includes(credentials.password));
    assert.deepEqual(errors.filter((error) => !error.startsWith(`requested ${server.admin}/`)), []);
  });

  await t.test('gives the reason for each failed request, and recovers', async (t) => {
    await cycle('ledger');
    await acquire('ledger');
    const page = await select(t, 'ledger');
    for (const [route, place, recovered] of [
      ['**/history?*', '#holds', 'released'],
      ['**/locks/*', '#lock-state', /^$/],
      ['**/events', '#advice', /^$/],
    ]) {
      await page.route(route, (request) => request.fulfill({ status: 503, body: 'a proxy has failed\n' }));
      await page.locator(place, { hasText: 'a proxy has failed' }).waitFor();
      await page.unroute(route);
      await page.locator(place, { hasText: recovered }).waitFor({ state: 'attached' });
    }
    await page.locator('body:not(.gone) #headline', { hasText: 'is granting locks' }).waitFor();
  });

  await t.test('does not blame a running server for a pending request, as during a password prompt', async (t) => {
    const page = await select(t, 'ledger');
    const prompt = Promise.withResolvers();
    await page.route('**/events', (route) => prompt.promise.then(() => route.continue()).catch(() => {}));
    await page.locator('.gone #headline', { hasText: 'The server is running, but no update has arrived' }).waitFor();
    prompt.resolve();
    await page.locator('#headline', { hasText: 'is granting locks' }).waitFor();
  });

  await t.test('says that a forced release ends only one share, and accepts any reason', async (t) => {
    for (let holder = 0; holder < 2; holder++) hold(t, server, '--secret-file', secretFile, 'hold', 'builds', '--limit', '3');
    const page = await select(t, 'builds');
    await page.locator('#holder-count', { hasText: '2 of at most 3' }).waitFor();
    await page.click('#force summary');
    const text = await page.locator('#lock-held').innerText();
    assert.match(text, /releases only the first holder.*TICKETING_CLIENT_SECRET_FILE/s);
    assert.doesNotMatch(text, /next waiter gets the lock|TICKETING_ADMIN_SECRET_FILE/);
    await page.fill('#reason', '--host is gone');
    await run('bash', '-c', await page.locator('#command').textContent());
    await page.locator('#releases tr', { hasText: '--host is gone' }).waitFor();
    await page.locator('#sole-holder').waitFor();
  });

  /** Waits until the page has drawn two further snapshots. */
  async function twoSnapshots(page) {
    for (let snapshots = 0; snapshots < 2; snapshots++) {
      await page.locator('#moment', { hasNotText: await page.locator('#moment').textContent() }).waitFor();
    }
  }

  await t.test('repeats a failed search until it succeeds', async (t) => {
    await acquire('invoice');
    const page = await select(t, '');
    for (const [fail, problem] of [[(route) => route.abort(), 'unreachable'], [(route) => route.fulfill({ status: 503 }), '503']]) {
      await page.route('**/locks?*', fail);
      await page.fill('#find', 'invo');
      await page.press('#find', 'Enter');
      await page.locator('#count', { hasText: problem }).waitFor();
      await page.unroute('**/locks?*');
      await page.locator('#count', { hasText: '1 held lock matches' }).waitFor();
    }
  });

  await t.test("shows every time by the server's clock", async (t) => {
    await acquire('clock');
    const page = await select(t, '');
    await page.clock.setSystemTime(new Date('2001-02-03T04:05:06Z'));
    await twoSnapshots(page);
    await page.fill('#find', 'clock');
    const texts = [await page.locator('#since', { hasText: 'for' }).textContent(), await page.locator('#held-title', { hasText: 'as of' }).textContent()];
    await page.evaluate(() => (location.hash = '#lock=never-held'));
    texts.push(await page.locator('#lock-state', { hasText: 'Not held as of' }).textContent(), await page.locator('#moment').textContent());
    // A time has a date only if that is not the page's current day.
    assert.doesNotMatch(texts.join(), /2001/);
    assert.doesNotMatch(texts.at(-1), /\d{4}/);
  });

  await t.test('finds a key that starts or ends with whitespace other than a space', async (t) => {
    const page = await select(t, '');
    for (const key of ['\u3000wide\u3000', '\ufeffmark\ufeff', '\u00a0fixed', '\ttab']) {
      const token = await acquire(key);
      await page.fill('#find', ` ${key} `);
      await page.locator('#token:visible', { hasText: token }).waitFor();
    }
  });

  await t.test('shows a command only for a reason that the server accepts', async (t) => {
    await acquire('reasoned');
    const page = await select(t, 'reasoned');
    await page.click('#force summary');
    await page.fill('#reason', '理'.repeat(167));
    await page.locator('#no-reason', { hasText: '500 bytes' }).waitFor();
    assert.equal(await page.locator('#command').textContent(), '');
    const longest = `${'理'.repeat(100)}${'x'.repeat(200)}`;
    await page.fill('#reason', longest);
    await run('bash', '-c', await page.locator('#command').textContent());
    await page.locator('#releases tr', { hasText: longest }).waitFor();
  });

  await t.test('keeps the selected key open after a link to a section', async (t) => {
    const page = await select(t, 'ledger');
    await page.locator('#lock-name', { hasText: 'ledger' }).waitFor();
    for (const link of await page.locator('header a:visible').all()) await link.click();
    await twoSnapshots(page);
    assert.ok(await page.locator('#lock').isVisible());
    await page.click('#close');
    await page.locator('#lock').waitFor({ state: 'hidden' });
  });

  await t.test('reports an invalid key, and does not request it again', async (t) => {
    const page = await select(t, '');
    const requests = [];
    page.on('request', (request) => /\/(locks|history)/.test(request.url()) && requests.push(request.url()));
    for (const key of ['two words', 'k'.repeat(1000)]) {
      await page.evaluate((key) => (location.hash = `#lock=${key}`), key);
      await twoSnapshots(page);
      await page.locator('#lock-state', { hasText: 'Cannot read this lock: invalid key' }).waitFor();
    }
    assert.deepEqual(requests, [...new Set(requests)]);
  });

  await t.test('says when a table is incomplete', async (t) => {
    const page = await select(t, 'busy');
    for (let holds = 0; holds < 51; holds++) await cycle('busy');
    await page.locator('#holds caption', { hasText: 'The last 50 finished holds' }).waitFor();
    assert.equal(await page.locator('#holds tbody tr').count(), 50);
    for (let key = 0; key < 12; key++) await acquire(`seat-${key}`);
    const { locks } = await (await fetch(`${server.admin}/status`)).json();
    await page.locator('#held-title', { hasText: `Top 8 held locks (${locks.held} holds in total)` }).waitFor();
  });

  await t.test('asks for the new password after the client secret is replaced', async (t) => {
    const page = await select(t, 'ledger');
    writeFileSync(secretFile, secretOf('another-client'));
    server.reload();
    await page.locator('.gone #advice', { hasText: /password has changed.*ticketing admin-password/ }).waitFor();
    assert.match(await page.locator('#headline').textContent(), /has rejected this page's requests/);
  });
});
