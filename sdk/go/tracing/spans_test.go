// Runs the README's recipe with the SDK of OpenTelemetry and a real proxy.

package tracing

import (
	"bufio"
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"everlock"
	sdk "go.opentelemetry.io/otel/sdk/trace"
	"go.opentelemetry.io/otel/sdk/trace/tracetest"
)

// is fails the test unless err is the wanted one, which may be nil.
func is(t *testing.T, err, want error) {
	t.Helper()
	if !errors.Is(err, want) {
		t.Fatalf("got the error %v, want %v", err, want)
	}
}

func startProxy(t *testing.T) (url string, kill func()) {
	program := cmp.Or(os.Getenv("EVERLOCK"), "../../../target/debug/everlock")
	proxy := exec.Command(program, "serve", "--dev", "--listen", "127.0.0.1:0")
	output, err := proxy.StderrPipe()
	is(t, errors.Join(err, proxy.Start()), nil)
	kill = func() {
		_ = proxy.Process.Kill()
		_ = proxy.Wait()
	}
	t.Cleanup(kill)
	for lines := bufio.NewScanner(output); lines.Scan(); {
		if found := regexp.MustCompile(`listen=(\S+)`).FindStringSubmatch(lines.Text()); found != nil {
			return "http://" + found[1], kill
		}
	}
	t.Fatal("the proxy did not start")
	return "", nil
}

func TestTheReadmePrintsThisRecipe(t *testing.T) {
	readme, err := os.ReadFile("../README.md")
	is(t, err, nil)
	source, err := os.ReadFile("recipe_test.go")
	is(t, err, nil)
	if _, recipe, _ := strings.Cut(string(source), "\n)\n\n"); !strings.Contains(string(readme), "```go\n"+recipe+"```") {
		t.Fatal("README.md lacks the function of recipe_test.go")
	}
}

func TestEachEventIsASpanOfTheCallersTrace(t *testing.T) {
	exporter := tracetest.NewInMemoryExporter()
	tracer := sdk.NewTracerProvider(sdk.WithSyncer(exporter)).Tracer("locks")
	url, kill := startProxy(t)
	locks, err := everlock.New(everlock.Config{URLs: []string{url}, OnEvent: traceLocks(tracer)})
	is(t, err, nil)
	ctx, request := tracer.Start(t.Context(), "request")

	first, err := locks.Lock(ctx, "a", everlock.Note("web-1"))
	is(t, err, nil)
	_, err = locks.Lock(ctx, "a", everlock.Wait(100*time.Millisecond))
	is(t, err, everlock.ErrHeld)
	is(t, first.Unlock(context.Background()), nil)
	second, err := locks.Lock(ctx, "b", everlock.TimeLimit(time.Second))
	is(t, err, nil)
	<-second.Context().Done()
	is(t, second.Unlock(ctx), everlock.ErrLost)
	kill()
	_, err = locks.TryLock(ctx, "c")
	is(t, err, everlock.ErrUnavailable)

	var got []string
	spans := exporter.GetSpans()
	for _, span := range spans {
		line := fmt.Sprint(span.Name, " ", span.Status.Code)
		for _, field := range span.Attributes {
			line += fmt.Sprint(" ", field.Key, "=", field.Value.Emit())
		}
		got = append(got, line)
		if !span.Parent.Equal(request.SpanContext()) {
			t.Error("the request is not the parent of", line)
		}
	}
	want := []string{
		fmt.Sprint("lock wait Unset lock.name=a lock.outcome=acquired lock.token=", first.Token()),
		"lock wait Unset lock.name=a lock.outcome=refused lock.reason=contended lock.holder=web-1",
		fmt.Sprint("lock hold Unset lock.name=a lock.outcome=released lock.token=", first.Token()),
		fmt.Sprint("lock wait Unset lock.name=b lock.outcome=acquired lock.token=", second.Token()),
		fmt.Sprint("lock hold Error lock.name=b lock.outcome=lost lock.token=", second.Token()),
		"lock wait Error lock.name=c lock.outcome=refused lock.reason=unavailable",
	}
	if !slices.Equal(got, want) {
		t.Fatalf("got\n%s\nwant\n%s", strings.Join(got, "\n"), strings.Join(want, "\n"))
	}
	for _, span := range spans[1:3] {
		if took := span.EndTime.Sub(span.StartTime); took < 50*time.Millisecond {
			t.Error(span.Name, "took only", took)
		}
	}
}
