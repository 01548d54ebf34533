package everlock_test

import (
	"context"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"reflect"
	"strings"
	"testing"
	"time"

	"everlock"
)

func equal[T any](t testing.TB, got, want T) {
	t.Helper()
	if !reflect.DeepEqual(got, want) {
		t.Fatalf("got %+v, want %+v", got, want)
	}
}

func statusOf(t testing.TB, client *everlock.Client, name string) everlock.Status {
	t.Helper()
	found, err := client.Status(t.Context(), name)
	is(t, err, nil)
	return found
}

// withBoth runs a test with a proxy that has the highest maximum lease, and with the test double.
func withBoth(t *testing.T, test func(*testing.T, *everlock.Client)) {
	t.Parallel()
	t.Run("proxy", func(t *testing.T) { test(t, connect(t, startCluster(t, 1, "--max-lease=12h").startProxy(t).url())) })
	t.Run("fake", func(t *testing.T) { test(t, new(everlock.Fake).Client()) })
}

func TestTheStatusShowsHoldersAndWaiters(t *testing.T) {
	withBoth(t, func(t *testing.T, client *everlock.Client) {
		equal(t, statusOf(t, client, "job"), everlock.Status{})
		job := take(t, client, "job", everlock.Note("web-1"), everlock.MinHold(time.Hour))
		eventually(t, "time passes", func() bool { return statusOf(t, client, "job").HeldFor > time.Millisecond })
		found := statusOf(t, client, "job")
		equal(t, []any{found.Locked, found.Note, found.Finished}, []any{true, "web-1", false})
		is(t, job.Unlock(t.Context()), nil)
		found = statusOf(t, client, "job")
		equal(t, []any{found.Locked, found.Finished, found.Remaining.Round(10 * time.Minute)}, []any{true, true, time.Hour})

		pool := take(t, client, "pool", everlock.Permits(3), everlock.Take(2), everlock.Note("web-2"))
		found = statusOf(t, client, "pool")
		equal(t, []any{found.Locked, len(found.Holders)}, []any{false, 1})
		equal(t, []any{found.Holders[0].Note, found.Holders[0].Permits}, []any{"web-2", pool.Permits()})
		is(t, pool.Unlock(t.Context()), nil)

		first, second := take(t, client, "queue"), make(chan error)
		go func() { second <- client.Do(t.Context(), "queue", nothing, everlock.FIFO()) }()
		eventually(t, "one waits", func() bool { return statusOf(t, client, "queue").QueueLength == 1 })
		is(t, first.Unlock(t.Context()), nil)
		is(t, <-second, nil)

		ctx, cancel := context.WithCancel(t.Context())
		cancel()
		_, err := client.Status(ctx, "job")
		is(t, err, context.Canceled)
		_, err = client.Status(t.Context(), "")
		is(t, err, everlock.ErrInvalid)
	})
}

func TestTheStatusComesFromTheNextProxyAndNeedsAQuorum(t *testing.T) {
	t.Parallel()
	other := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { fmt.Fprint(w, "{}") }))
	defer other.Close()
	nodes := startCluster(t, 3)
	proxy := nodes.startProxy(t)
	take(t, connect(t, proxy.url()), "a", everlock.Lease(5*time.Minute))
	proxy.ask(t, "revoke", "a")
	client := connect(t, newServer(t).url(), other.URL, proxy.url())
	equal(t, statusOf(t, client, "a").Revoked, true)

	var key string
	eventually(t, "the node has the lock", func() bool { key = nodes.nodes[0].redis(t, "KEYS", "Evermind*:a"); return key != "" })
	nodes.nodes[0].redis(t, "SET", key+"b", "another client", "EX", "3600")
	var left []everlock.Leftover
	eventually(t, "a leftover shows", func() bool { left = statusOf(t, client, "ab").Leftovers; return len(left) == 1 })
	equal(t, []any{left[0].Kind, left[0].Nodes, left[0].Remaining.Round(time.Hour)}, []any{"leftover", 1, time.Hour})

	nodes.nodes[0].kill()
	nodes.nodes[1].kill()
	_, err := client.Status(t.Context(), "a")
	is(t, err, everlock.ErrUnavailable)
}

func TestTheStatusShowsThePause(t *testing.T) {
	t.Parallel()
	empty := cluster{flags: []string{"--node=redis://" + startRedis(t).address + "?init=30s"}}
	found := statusOf(t, connect(t, empty.startProxy(t).url()), "a")
	if found.Locked || found.PausedFor < time.Second || found.PausedFor > time.Minute || !strings.Contains(found.Warning, "paused") {
		t.Fatalf("got %+v", found)
	}
}

func noteWith(t testing.TB, client *everlock.Client, options ...everlock.Option) string {
	t.Helper()
	lock := take(t, client, "noted", options...)
	found := statusOf(t, client, "noted")
	is(t, lock.Unlock(t.Context()), nil)
	return append(found.Holders, found.Holder)[0].Note
}

func TestTheDefaultNoteNamesTheProcess(t *testing.T) {
	withBoth(t, func(t *testing.T, client *everlock.Client) {
		want := fmt.Sprint(run(t, "uname", "-n"), " pid ", os.Getpid())
		equal(t, noteWith(t, client), want)
		equal(t, noteWith(t, client, everlock.Shared()), want)
		equal(t, noteWith(t, client, everlock.Note("mine")), "mine")
		equal(t, noteWith(t, client, everlock.Note("")), "")
	})
}

func TestTheProcessNoteCanBeTurnedOff(t *testing.T) {
	t.Parallel()
	client, err := everlock.New(everlock.Config{URLs: []string{startCluster(t, 1).startProxy(t).url()}, NoProcessNote: true})
	is(t, err, nil)
	equal(t, noteWith(t, client), "")
	equal(t, noteWith(t, client, everlock.Note("mine")), "mine")
}
