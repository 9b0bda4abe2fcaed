import nodeCron from './node-cron.js';

export const { createCoordinator } = nodeCron;
