'use strict';

// Lets bundlers and file tracers, such as those of Next.js, find the addon. They follow only a literal `require`, and
// tolerate a missing package only directly inside `try`. Requiring the addon itself would fail an esbuild or Turbopack
// build, so each platform package has a module that exports the addon's URL. `scripts/pack.mjs` adds the cases.

/**
 * Returns the URL at which a bundle can find the addon, if there is one.
 *
 * @param {string} platform
 * @returns {URL | undefined}
 */
function addonUrl(platform) {
  try {
    switch (platform) {
      // PLATFORM CASES
    }
  } catch {
    // The caller reports the missing package.
  }
  return undefined;
}

module.exports = { addonUrl };
