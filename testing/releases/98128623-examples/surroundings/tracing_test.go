// Calls the example for OpenTelemetry in Go.

package tracing

import (
	"context"
	"slices"
	"testing"
	"time"

	"everlock"
	"go.opentelemetry.io/otel/attribute"
	"go.opentelemetry.io/otel/codes"
	sdk "go.opentelemetry.io/otel/sdk/trace"
	"go.opentelemetry.io/otel/sdk/trace/tracetest"
	"go.opentelemetry.io/otel/trace"
)

// block go/6

func TestSpans(t *testing.T) {
	recorder := tracetest.NewSpanRecorder()
	hook := traceLocks(sdk.NewTracerProvider(sdk.WithSpanProcessor(recorder)).Tracer("shop"))
	locks, err := everlock.New(everlock.Config{URLs: []string{"http://127.0.0.1:8080"}, OnEvent: hook})
	if err != nil {
		t.Fatal(err)
	}
	if err := locks.Do(t.Context(), "traced", func(context.Context, uint64) error { return nil }); err != nil {
		t.Fatal(err)
	}
	var names []string
	for _, span := range recorder.Ended() {
		names = append(names, span.Name())
	}
	if !slices.Equal(names, []string{"lock wait", "lock hold"}) {
		t.Fatalf("got the spans %q", names)
	}
}
