'use strict';

const { readFileSync } = require('./host.js').fs;

// The platforms of a release. Other platforms must build from source.
const PREBUILT = ['linux-x64-gnu', 'linux-arm64-gnu', 'linux-x64-musl', 'linux-arm64-musl', 'darwin-x64', 'darwin-arm64', 'win32-x64'];

/** Returns the platform suffix of the addon package for this machine. */
function platform() {
  const { platform: system, arch } = process;
  return system === 'linux' ? `${system}-${arch}-${isMusl() ? 'musl' : 'gnu'}` : `${system}-${arch}`;
}

function isMusl() {
  try {
    return readFileSync('/usr/bin/ldd', 'latin1').includes('musl');
  } catch {
    // The report is authoritative but slow: it does a reverse DNS lookup for every open socket.
    const { header } = /** @type {any} */ (process.report.getReport());
    return header.glibcVersionRuntime === undefined;
  }
}

module.exports = { PREBUILT, platform };
