package ticketingotel_test

import (
	"testing"
	"time"

	"go.opentelemetry.io/otel"

	ticketing "github.com/ticketing-lock/ticketing/bindings/go"
	ticketingotel "github.com/ticketing-lock/ticketing/bindings/go/otel"
	"github.com/ticketing-lock/ticketing/bindings/go/ticketingtest"
)

func instrumented(broker *ticketing.Broker, serve func() error) error {
	stop, err := ticketingotel.Instrument(broker)
	if err != nil {
		return err
	}
	defer stop()
	return serve()
}

func TestDocumentedExample(t *testing.T) {
	broker, sdk := ticketingtest.Start(t).Connect(t), newSDK()
	otel.SetTracerProvider(sdk.tracers)
	otel.SetMeterProvider(sdk.meters)
	if err := instrumented(broker, func() error { return must(broker.Acquire(t.Context(), "key", ticketing.Lease(time.Minute))).Release() }); err != nil {
		t.Fatal(err)
	}
	sdk.expectMetrics(t,
		"ticketing.client.connected {client} [] 0",
		"ticketing.lock.hold s [ticketing.mode=exclusive] 1",
		"ticketing.lock.wait s [ticketing.mode=exclusive,ticketing.outcome=acquired] 1",
	)
	if spans := sdk.spans.Ended(); len(spans) != 1 {
		t.Fatalf("got spans %v", spans)
	}
}
