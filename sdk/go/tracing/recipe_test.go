package tracing

import (
	"context"
	"time"

	"everlock"
	"go.opentelemetry.io/otel/attribute"
	"go.opentelemetry.io/otel/codes"
	"go.opentelemetry.io/otel/trace"
)

func traceLocks(tracer trace.Tracer) func(context.Context, everlock.LockEvent) {
	return func(ctx context.Context, event everlock.LockEvent) {
		name := "lock hold"
		if event.Kind == "acquired" || event.Kind == "refused" {
			name = "lock wait"
		}
		_, span := tracer.Start(ctx, name, trace.WithTimestamp(time.Now().Add(-event.Duration)))
		defer span.End()
		span.SetAttributes(attribute.String("lock.name", event.Name), attribute.String("lock.outcome", event.Kind))
		if event.Kind == "refused" {
			span.SetAttributes(attribute.String("lock.reason", event.Reason))
		} else {
			span.SetAttributes(attribute.Int64("lock.token", int64(event.Token)))
		}
		if event.Holder != "" {
			span.SetAttributes(attribute.String("lock.holder", event.Holder))
		}
		if event.Kind == "lost" || event.Kind == "refused" && event.Reason != "contended" {
			span.SetStatus(codes.Error, event.Kind)
		}
	}
}
