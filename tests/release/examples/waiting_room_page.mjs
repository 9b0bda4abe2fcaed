// Takes part in the full waiting room sale in Chromium: `node waiting_room_page.mjs URL`. test_waiting_room.py runs it.
// If SCREENSHOTS names a directory, it saves each stage there.

import assert from 'node:assert/strict';
import { createRequire } from 'node:module';
import path from 'node:path';

import { findChromium, openBrowser } from '../../server/status-page/support.mjs';

const axe = createRequire(new URL('../../server/status-page/', import.meta.url))('axe-core');

/** Long enough for half of the sale on a loaded machine. */
const TIMEOUT_MS = 120_000;
const PHONE = { width: 360, height: 740 };
const DESKTOP = { width: 1180, height: 800 };
const MARKUP = '<img src=x onerror=alert(1)> & "Ada"';

const problems = [];

async function open(browser, viewport) {
  const page = await browser.newPage({ viewport });
  page.setDefaultTimeout(TIMEOUT_MS);
  page.on('pageerror', (error) => problems.push(error.message));
  page.on('console', (message) => message.type() === 'error' && problems.push(message.text()));
  await page.goto(process.argv[2]);
  return page;
}

/** Waits until an element that matches `selector` is visible and contains `text`. */
const shows = (page, selector, text) => page.locator(selector).filter({ hasText: text }).first().waitFor();

async function join(page, name, position) {
  await page.getByLabel('Your name').fill(name);
  await page.getByRole('button', { name: 'Join the queue' }).click();
  await shows(page, '#headline', position);
}

async function screenshot(page, name) {
  if (process.env.SCREENSHOTS) await page.screenshot({ path: path.join(process.env.SCREENSHOTS, `${name}.png`), fullPage: true });
}

async function checkLayout(page, stage) {
  assert.ok(await page.evaluate(() => document.documentElement.scrollWidth <= innerWidth), `${stage} scrolls horizontally`);
  // The trailing `undefined` keeps the whole library from being returned.
  await page.evaluate(`${axe.source}; undefined`);
  // The seats are one image, and too many to analyze quickly.
  const { violations } = await page.evaluate(() => globalThis.axe.run({ exclude: ['#seats i'] }));
  assert.deepEqual(violations.map(({ id, nodes }) => `${id}: ${nodes[0].html}`), [], stage);
  await screenshot(page, stage);
}

async function takePart(browser) {
  const desktop = await open(browser, DESKTOP);
  await shows(desktop, '#phase', 'Doors open in');
  await shows(desktop, '#waiting', '5,000');
  await screenshot(desktop, 'desktop-countdown');

  // Both ways of leaving give up the position.
  const [closing, phone] = [await open(browser, PHONE), await open(browser, PHONE)];
  await join(desktop, 'Grace', '5,001');
  await join(closing, 'Edsger', '5,002');
  await join(phone, MARKUP, '5,003');
  await closing.close();
  await shows(phone, '#headline', '5,002');
  await desktop.getByRole('button', { name: 'Leave' }).click();
  await shows(phone, '#headline', '5,001');

  await shows(desktop, '#samples', MARKUP);
  assert.equal(await desktop.locator('img').count(), 0);

  await phone.evaluate(() => {
    const headline = document.getElementById('headline');
    globalThis.headlines = [];
    new MutationObserver(() => globalThis.headlines.push(headline.textContent)).observe(headline, { childList: true });
  });
  await desktop.getByRole('button', { name: 'Open the doors now' }).click();
  await shows(desktop, '#events', 'Killed the leader');
  const updatesBeforeCrash = await phone.evaluate(() => globalThis.headlines.length);
  await shows(desktop, '#nodes', 'killed');
  await shows(desktop, '#events', 'is the new leader');
  await screenshot(phone, 'phone-waiting');
  await screenshot(desktop, 'desktop-failover');

  await shows(phone, '#headline', 'your turn');
  const positions = (await phone.evaluate(() => globalThis.headlines)).slice(0, -1).map((text) => Number(text.replace(',', '')));
  assert.ok(updatesBeforeCrash > 1 && positions.length > updatesBeforeCrash, `updates before and after the crash: ${positions}`);
  assert.ok(positions.at(-1) < 2_500, `the position advances: ${positions}`);

  // The crowd buys from the front, so the last row is free.
  await phone.locator('#seats i').nth(779).click();
  await checkLayout(phone, 'phone-admitted');
  await phone.getByRole('button', { name: 'Buy seat T20' }).click();
  await shows(phone, '#headline', 'Seat T20');
  await shows(phone, '#detail', MARKUP);

  await shows(desktop, '#phase', 'The sale has closed');
  assert.equal(await desktop.locator('#checks .passed').count(), 4);
  assert.equal(await desktop.locator('#seats .sold').count(), 701);
  await checkLayout(desktop, 'desktop-audit');
  await screenshot(phone, 'phone-audit');
  assert.deepEqual(problems, []);
}

const chromium = findChromium();
assert.ok(chromium, 'requires Chromium on PATH, or its path in CHROMIUM');
const cleanups = [];
try {
  await takePart(await openBrowser({ after: (cleanup) => cleanups.push(cleanup) }, chromium));
} finally {
  for (const cleanup of cleanups) await cleanup();
}
