'use strict';

const { spawn } = require('node:child_process');

const { optionalDependencies = {}, version } = require('./package.json');

const isWindows = process.platform === 'win32';

/** Returns the path of `ticketing-server` or `ticketing`. npm installs only the current platform's package. */
function find(program) {
  // Older package managers ignore `libc` and install both Linux packages. The static musl build runs everywhere.
  const platforms = Object.keys(optionalDependencies).sort((a, b) => b.endsWith('-musl') - a.endsWith('-musl'));
  for (const platform of platforms) {
    try {
      return require.resolve(`${platform}/bin/${program}${isWindows ? '.exe' : ''}`);
    } catch (error) {
      if (error.code !== 'MODULE_NOT_FOUND') throw error;
    }
  }
  throw new Error(
    `ticketing-server ${version} has no ${program} binary for ${process.platform} on ${process.arch}. The binary is in an optional ` +
      `dependency (${platforms.join(', ')}): install on the target platform, without --omit=optional. ` +
      "With tarballs, install the platform's tarball too",
  );
}

/** Runs a binary with this process's arguments and terminal, forwards signals to it, and exits as it does. */
function run(program) {
  const child = spawn(find(program), process.argv.slice(2), { stdio: 'inherit' });
  if (!isWindows) for (const signal of ['SIGTERM', 'SIGHUP']) process.on(signal, () => child.kill(signal));
  // Ctrl-C already reaches the child, and the server treats a second SIGINT differently from the first. On Windows, so
  // does every console event, and the exit of this process would kill the child.
  for (const signal of isWindows ? ['SIGINT', 'SIGBREAK', 'SIGHUP'] : ['SIGINT']) process.on(signal, () => {});
  child.on('error', (error) => {
    console.error(`error: cannot run ${program}: ${error.message}`);
    process.exit(1);
  });
  child.on('exit', (code, signal) => {
    if (signal === null) process.exit(code);
    process.removeAllListeners(signal);
    process.kill(process.pid, signal);
  });
}

module.exports = { find, run };
