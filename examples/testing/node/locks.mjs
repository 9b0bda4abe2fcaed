// A module-level client, which reads the environment when it is imported.

import { fromEnv } from 'ticketing';

export const broker = fromEnv();
