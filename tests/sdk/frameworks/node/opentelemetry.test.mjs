import assert from 'node:assert/strict';
import { test } from 'node:test';
import { setTimeout as sleep } from 'node:timers/promises';

import { SpanKind, SpanStatusCode, context, metrics, trace } from '@opentelemetry/api';
import { AsyncLocalStorageContextManager } from '@opentelemetry/context-async-hooks';
import { MeterProvider, MetricReader } from '@opentelemetry/sdk-metrics';
import { InMemorySpanExporter, SimpleSpanProcessor, TracerProvider } from '@opentelemetry/sdk-trace';

import { connect, failure, start, until } from '../../../../bindings/node/test/support.mjs';
import { example } from './examples.mjs';

test('the recipe emits spans under their callers, and metrics without keys', async (t) => {
  const [exporter, reader] = [new InMemorySpanExporter(), new MetricReader()];
  context.setGlobalContextManager(new AsyncLocalStorageContextManager().enable());
  trace.setGlobalTracerProvider(new TracerProvider({ spanProcessors: [new SimpleSpanProcessor({ exporter })] }));
  metrics.setGlobalMeterProvider(new MeterProvider({ readers: [reader] }));
  await import(await example(t, 'opentelemetry.mjs'));
  const points = async (name) => {
    const [scope] = (await reader.collect()).resourceMetrics.scopeMetrics;
    const { dataPoints } = scope.metrics.find(({ descriptor }) => descriptor.name === name);
    return dataPoints.map(({ attributes, value }) => [attributes, value.count ?? value]);
  };
  const parents = [];
  const traced = (call) =>
    trace.getTracer('test').startActiveSpan('request', (span) => {
      parents.push(span.spanContext().spanId);
      return call();
    });

  const broker = await start(t);
  const first = await traced(() => broker.acquire('seat'));
  await traced(() => broker.tryHold('seat', assert.fail));
  const waiting = traced(() => broker.acquire('seat'));
  await until('a waiter', async () => (await broker.status('seat')).waiters === 1);
  await sleep(110);
  await first.release();
  const second = await waiting;
  assert.deepEqual(await points('ticketing.client.connected'), [[{}, 1]]);
  const { signal } = second;
  await connect(t, broker.server.addr).release('seat', second.token);
  await failure(second.renew(60));
  await broker.server.stop();
  await until('the disconnect', async () => (await points('ticketing.client.connected'))[0][1] === 0);
  await traced(() => failure(broker.tryAcquire('seat')));
  await broker.close();

  const mode = { 'ticketing.mode': 'exclusive' };
  const labels = (outcome) => ({ ...mode, 'ticketing.outcome': outcome });
  const attributes = (outcome, ticket) => ({ ...labels(outcome), 'ticketing.key': 'seat', ...(ticket && { 'ticketing.token': String(ticket.token) }) });
  const spans = exporter.getFinishedSpans();
  assert.deepEqual(spans.map((span) => [span.name, span.kind, span.parentSpanContext.spanId]), parents.map((id) => ['ticketing.acquire', SpanKind.CLIENT, id]));
  assert.deepEqual(spans.map((span) => [span.attributes, span.status.code]), [
    [attributes('acquired', first), SpanStatusCode.UNSET],
    [attributes('timeout'), SpanStatusCode.UNSET],
    [attributes('acquired', second), SpanStatusCode.UNSET],
    [attributes('not_connected'), SpanStatusCode.ERROR],
  ]);
  const [seconds, nanos] = spans[2].duration;
  assert.ok(seconds + nanos / 1e9 >= 0.1);
  assert.deepEqual(await points('ticketing.lock.wait'), [[labels('acquired'), 2], [labels('timeout'), 1], [labels('not_connected'), 1]]);
  assert.deepEqual(await points('ticketing.lock.hold'), [[mode, 2]]);
  assert.deepEqual(await points('ticketing.lock.losses'), [[{ ...mode, 'ticketing.reason': signal.reason.reason }, 1]]);
});
