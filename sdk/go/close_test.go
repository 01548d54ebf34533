package everlock_test

import (
	"context"
	"io"
	"log"
	"log/slog"
	"net"
	"net/http"
	"runtime"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"everlock"
)

// closeWarnings is a log that keeps the names of the locks that have outlasted Close.
type closeWarnings struct {
	mu    sync.Mutex
	names []string
}

func (w *closeWarnings) Write(line []byte) (int, error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if _, name, found := strings.Cut(string(line), " lock="); found && strings.Contains(string(line), "still held") {
		w.names = append(w.names, strings.TrimSpace(name))
	}
	return len(line), nil
}

func (w *closeWarnings) logger() *slog.Logger { return slog.New(slog.NewTextHandler(w, nil)) }

func (w *closeWarnings) expect(t *testing.T, want ...string) {
	t.Helper()
	w.mu.Lock()
	defer w.mu.Unlock()
	if slices.Sort(w.names); !slices.Equal(w.names, want) {
		t.Fatalf("got warnings of %q, want %q", w.names, want)
	}
}

func connectWith(t *testing.T, proxy *server, config everlock.Config) *everlock.Client {
	config.URLs = []string{proxy.url()}
	client, err := everlock.New(config)
	is(t, err, nil)
	return client
}

// countedConnections never ends an idle connection by itself.
type countedConnections struct{ opened, open atomic.Int64 }

type countedConnection struct {
	net.Conn
	closed func()
}

func (c countedConnection) Close() error {
	c.closed()
	return c.Conn.Close()
}

func (c *countedConnections) config() everlock.Config {
	dial := func(ctx context.Context, network, address string) (net.Conn, error) {
		connection, err := new(net.Dialer).DialContext(ctx, network, address)
		if err != nil {
			return nil, err
		}
		c.opened.Add(1)
		c.open.Add(1)
		return countedConnection{connection, sync.OnceFunc(func() { c.open.Add(-1) })}, nil
	}
	return everlock.Config{Transport: &http.Transport{DialContext: dial}, Logger: slog.New(slog.NewTextHandler(io.Discard, nil))}
}

func (c *countedConnections) awaitNone(t *testing.T) {
	t.Helper()
	eventually(t, "no connection is left", func() bool { return c.open.Load() == 0 })
}

func TestCloseWarnsOnceOfEachHeldLockAndGoesOnRenewingIt(t *testing.T) {
	t.Parallel()
	var warnings closeWarnings
	proxy := startCluster(t, 1).startProxy(t)
	client, rival := connectWith(t, proxy, everlock.Config{Logger: warnings.logger()}), connect(t, proxy.url())
	is(t, take(t, client, "released").Unlock(t.Context()), nil)
	lost := take(t, client, "lost", everlock.Lease(3*time.Second), everlock.MaxHold(100*time.Millisecond))
	<-lost.Context().Done()
	is(t, context.Cause(lost.Context()), everlock.ErrLost)
	mutex, reader := take(t, client, "mutex"), take(t, client, "reader", everlock.Shared())
	client.Close()
	client.Close()
	warnings.expect(t, "mutex", "reader")

	time.Sleep(11 * time.Second)
	_, err := rival.TryLock(t.Context(), "mutex")
	is(t, err, everlock.ErrHeld)
	is(t, mutex.Unlock(t.Context()), nil)
	is(t, reader.Unlock(t.Context()), nil)
	is(t, take(t, rival, "mutex").Unlock(t.Context()), nil)
}

func TestAWaitGoesOnAfterCloseAndItsLockGetsTheWarning(t *testing.T) {
	t.Parallel()
	var warnings closeWarnings
	proxy := startCluster(t, 1).startProxy(t)
	client := connectWith(t, proxy, everlock.Config{Logger: warnings.logger()})
	rival, result := take(t, connect(t, proxy.url()), "awaited"), make(chan error, 1)
	nothing := func(context.Context, uint64) error { return nil }
	go func() { result <- client.Do(t.Context(), "awaited", nothing, everlock.FIFO()) }()
	eventually(t, "it waits", func() bool { return proxy.ask(t, "status", "awaited").QueueLength == 1 })
	client.Close()
	is(t, rival.Unlock(t.Context()), nil)
	is(t, <-result, nil)
	is(t, client.Do(t.Context(), "later", nothing), nil)
	warnings.expect(t, "awaited")
}

// It replaces the default logger, so it runs alone.
func TestTheCloseOfAFakeClientWarnsToo(t *testing.T) {
	var warnings closeWarnings
	var fake everlock.Fake
	logger, output, flags := slog.Default(), log.Writer(), log.Flags()
	defer func() { slog.SetDefault(logger); log.SetOutput(output); log.SetFlags(flags) }()
	slog.SetDefault(warnings.logger())
	client := fake.Client()
	take(t, fake.Client(), "of another client")
	take(t, client, "held")
	take(t, client, "lost")
	fake.Lose("lost")
	client.Close()
	warnings.expect(t, "held")
}

func TestCloseEndsIdleConnections(t *testing.T) {
	t.Parallel()
	var connections countedConnections
	client := connectWith(t, startCluster(t, 1).startProxy(t), connections.config())
	is(t, take(t, client, "a").Unlock(t.Context()), nil)
	client.Close()
	connections.awaitNone(t)
}

func TestAClosedClientEndsItsConnectionsAfterItsLastLock(t *testing.T) {
	t.Parallel()
	var connections countedConnections
	client := connectWith(t, startCluster(t, 1).startProxy(t), connections.config())
	lock := take(t, client, "released")
	client.Close()
	is(t, lock.Unlock(t.Context()), nil)
	connections.awaitNone(t)

	lost := take(t, client, "lost", everlock.Lease(3*time.Second), everlock.MaxHold(100*time.Millisecond))
	<-lost.Context().Done()
	connections.awaitNone(t)

	_, err := client.Status(t.Context(), "lost")
	is(t, err, nil)
	connections.awaitNone(t)
}

func TestAClosedClientInSteadyUseKeepsItsConnections(t *testing.T) {
	t.Parallel()
	var connections countedConnections
	client := connectWith(t, startCluster(t, 1).startProxy(t), connections.config())
	client.Close()
	for range 20 {
		is(t, take(t, client, "a").Unlock(t.Context()), nil)
	}
	if opened := connections.opened.Load(); opened >= 10 {
		t.Fatal(opened, "connections")
	}
}

// It counts goroutines, so it runs alone.
func TestAClosedClientLeavesNoGoroutineAfterItsLastLock(t *testing.T) {
	proxy := startCluster(t, 1).startProxy(t)
	client, before := connectWith(t, proxy, new(countedConnections).config()), runtime.NumGoroutine()
	lock := take(t, client, "a")
	client.Close()
	is(t, lock.Unlock(t.Context()), nil)
	eventually(t, "no goroutine is left", func() bool { return runtime.NumGoroutine() <= before })
}
