// Re-exports the CommonJS module, so that `import` and `require` share one implementation.
import testing from './testing.js';

export const { startInProcess, startServer } = testing;
