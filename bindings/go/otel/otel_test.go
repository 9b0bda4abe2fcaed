package ticketingotel_test

import (
	"errors"
	"fmt"
	"slices"
	"testing"
	"time"

	"go.opentelemetry.io/otel/attribute"
	"go.opentelemetry.io/otel/codes"
	sdkmetric "go.opentelemetry.io/otel/sdk/metric"
	"go.opentelemetry.io/otel/sdk/metric/metricdata"
	sdktrace "go.opentelemetry.io/otel/sdk/trace"
	"go.opentelemetry.io/otel/sdk/trace/tracetest"
	"go.opentelemetry.io/otel/trace"

	ticketing "github.com/ticketing-lock/ticketing/bindings/go"
	ticketingotel "github.com/ticketing-lock/ticketing/bindings/go/otel"
	"github.com/ticketing-lock/ticketing/bindings/go/ticketingtest"
)

func must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}

// sdk is the OpenTelemetry SDK with in-memory exporters.
type sdk struct {
	spans   *tracetest.SpanRecorder
	reader  *sdkmetric.ManualReader
	tracers *sdktrace.TracerProvider
	meters  *sdkmetric.MeterProvider
}

func newSDK() sdk {
	spans, reader := tracetest.NewSpanRecorder(), sdkmetric.NewManualReader()
	tracers := sdktrace.NewTracerProvider(sdktrace.WithSpanProcessor(spans))
	return sdk{spans, reader, tracers, sdkmetric.NewMeterProvider(sdkmetric.WithReader(reader))}
}

func encode(set attribute.Set) string { return set.Encoded(attribute.DefaultEncoder()) }

// series returns the name, unit, attributes, and value or count of every series.
func (s sdk) series(t *testing.T) (series []string) {
	var data metricdata.ResourceMetrics
	if err := s.reader.Collect(t.Context(), &data); err != nil {
		t.Fatal(err)
	}
	for _, scope := range data.ScopeMetrics {
		for _, m := range scope.Metrics {
			sum, _ := m.Data.(metricdata.Sum[int64])
			for _, point := range sum.DataPoints {
				series = append(series, fmt.Sprintf("%s %s [%s] %d", m.Name, m.Unit, encode(point.Attributes), point.Value))
			}
			histogram, _ := m.Data.(metricdata.Histogram[float64])
			for _, point := range histogram.DataPoints {
				series = append(series, fmt.Sprintf("%s %s [%s] %d", m.Name, m.Unit, encode(point.Attributes), point.Count))
				if point.Bounds[0] != 0.001 || point.Sum <= 0 {
					t.Fatalf("%s has the data point %+v", m.Name, point)
				}
			}
		}
	}
	slices.Sort(series)
	return series
}

func (s sdk) expectMetrics(t *testing.T, want ...string) {
	t.Helper()
	for deadline := time.Now().Add(time.Minute); !slices.Equal(s.series(t), want); time.Sleep(5 * time.Millisecond) {
		if time.Now().After(deadline) {
			t.Fatalf("got %q, want %q", s.series(t), want)
		}
	}
}

func TestSpansAndMetrics(t *testing.T) {
	server, sdk := ticketingtest.Start(t), newSDK()
	broker := server.Connect(t)
	must(ticketingotel.Instrument(broker, ticketingotel.WithTracerProvider(sdk.tracers), ticketingotel.WithMeterProvider(sdk.meters)))
	sdk.expectMetrics(t, "ticketing.client.connected {client} [] 1")
	expect := func(err, target error) {
		t.Helper()
		if !errors.Is(err, target) {
			t.Fatalf("got error %v, want %v", err, target)
		}
	}

	start := time.Now()
	ctx, parent := sdk.tracers.Tracer("test").Start(t.Context(), "request")
	ticket := must(broker.Acquire(ctx, "seat:12", ticketing.Lease(time.Minute)))
	_, err := broker.Acquire(ctx, "seat:12", ticketing.Wait(time.Second), ticketing.Lease(time.Minute))
	expect(err, ticketing.ErrTimeout)
	expect(broker.Release("seat:12", ticket.Token()), nil)
	expect(ticket.Release(), ticketing.ErrNotHeld)
	server.Stop()
	deadline := time.Now().Add(time.Minute)
	for slices.ContainsFunc(broker.Connections(), func(c ticketing.ConnectionStatus) bool { return c.Open }) {
		if time.Now().After(deadline) {
			t.Fatal("a connection to the stopped server is still open")
		}
		time.Sleep(5 * time.Millisecond)
	}
	_, err = broker.TryAcquire(ctx, "seat:12", ticketing.Lease(time.Minute))
	expect(err, ticketing.ErrNotConnected)

	sdk.expectMetrics(t,
		"ticketing.client.connected {client} [] 0",
		"ticketing.lock.hold s [ticketing.mode=exclusive] 1",
		"ticketing.lock.losses {loss} [ticketing.mode=exclusive,ticketing.reason=not_held] 1",
		"ticketing.lock.wait s [ticketing.mode=exclusive,ticketing.outcome=acquired] 1",
		"ticketing.lock.wait s [ticketing.mode=exclusive,ticketing.outcome=not_connected] 1",
		"ticketing.lock.wait s [ticketing.mode=exclusive,ticketing.outcome=timeout] 1",
	)
	spans := sdk.spans.Ended()
	for i, outcome := range []string{fmt.Sprint("acquired,ticketing.token=", ticket.Token()), "timeout", "not_connected"} {
		span, want := spans[i], "ticketing.key=seat:12,ticketing.mode=exclusive,ticketing.outcome="+outcome
		if got := encode(attribute.NewSet(span.Attributes()...)); got != want {
			t.Errorf("got attributes %s, want %s", got, want)
		}
		if span.Name() != "ticketing.acquire" || span.SpanKind() != trace.SpanKindClient || span.StartTime().Before(start) ||
			!span.Parent().Equal(parent.SpanContext()) || (span.Status().Code == codes.Error) != (outcome == "not_connected") {
			t.Errorf("unexpected span %+v", span)
		}
	}
	if wait := spans[1].EndTime().Sub(spans[1].StartTime()); wait < 900*time.Millisecond {
		t.Errorf("a wait of 1 s was recorded as %v", wait)
	}
}
