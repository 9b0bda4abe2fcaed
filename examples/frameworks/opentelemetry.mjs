// Emits the span and the metrics of docs/sdks/telemetry.md. Import this module after you start the OpenTelemetry SDK, and
// close the client before you shut down the SDK.

import { subscribe } from 'node:diagnostics_channel';
import { SpanKind, SpanStatusCode, metrics, trace } from '@opentelemetry/api';

const tracer = trace.getTracer('ticketing');
const meter = metrics.getMeter('ticketing');
const buckets = [0.001, 0.0025, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1, 2.5, 5, 10, 30, 60, 300];
const seconds = { unit: 's', advice: { explicitBucketBoundaries: buckets } };
const wait = meter.createHistogram('ticketing.lock.wait', seconds);
const hold = meter.createHistogram('ticketing.lock.hold', seconds);
const losses = meter.createCounter('ticketing.lock.losses', { unit: '{loss}' });
const dropped = meter.createCounter('ticketing.events.dropped', { unit: '{event}' });
const clients = new Set();
meter
  .createObservableUpDownCounter('ticketing.client.connected', { unit: '{client}' })
  .addCallback((result) => result.observe(clients.size));

subscribe('ticketing:acquire', ({ keys, mode, outcome, token, startTime, duration }) => {
  const labels = { 'ticketing.mode': mode, 'ticketing.outcome': outcome };
  wait.record(duration, labels);
  const attributes = { ...labels, 'ticketing.key': keys.join(' '), 'ticketing.token': token };
  const span = tracer.startSpan('ticketing.acquire', { kind: SpanKind.CLIENT, startTime, attributes });
  if (!['acquired', 'timeout', 'cancelled'].includes(outcome)) span.setStatus({ code: SpanStatusCode.ERROR });
  span.end(startTime + duration * 1000);
});
subscribe('ticketing:release', ({ mode, duration }) => hold.record(duration, { 'ticketing.mode': mode }));
subscribe('ticketing:loss', ({ mode, outcome }) => losses.add(1, { 'ticketing.mode': mode, 'ticketing.reason': outcome }));
subscribe('ticketing:connection', ({ client, connected }) => (connected ? clients.add(client) : clients.delete(client)));
subscribe('ticketing:dropped', ({ count }) => dropped.add(count));
