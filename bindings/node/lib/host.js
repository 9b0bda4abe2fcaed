'use strict';

// What CommonJS provides, for a package that is bundled into an ES module. There, `require` throws for built-in modules
// and `__filename` is undefined.

const { AsyncLocalStorage, AsyncResource } = process.getBuiltinModule('node:async_hooks');
const diagnosticsChannel = process.getBuiltinModule('node:diagnostics_channel');
const events = process.getBuiltinModule('node:events');
const fs = process.getBuiltinModule('node:fs');
const { createRequire } = process.getBuiltinModule('node:module');
const path = process.getBuiltinModule('node:path');
const timers = process.getBuiltinModule('node:timers');
const { fileURLToPath } = process.getBuiltinModule('node:url');
const { types } = process.getBuiltinModule('node:util');
const vm = process.getBuiltinModule('node:vm');

const { bundleUrl } = require('./bundle-url.js');

/** The path of this file, or of the bundle that contains it. */
const filename = typeof __filename === 'string' && path.isAbsolute(__filename) ? __filename : fileURLToPath(bundleUrl());

/** Loads a module that a bundler must not include, such as native code. */
const requireExternal = createRequire(filename);

module.exports = { AsyncLocalStorage, AsyncResource, diagnosticsChannel, events, fileURLToPath, filename, fs, path, requireExternal, timers, types, vm };
