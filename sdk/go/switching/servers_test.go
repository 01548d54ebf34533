// Real servers for the tests, with a client of each library.

package switching

import (
	"cmp"
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"os"
	"os/exec"
	"reflect"
	"slices"
	"testing"
	"time"

	"everlock"
	"github.com/go-redsync/redsync/v4"
	pools "github.com/go-redsync/redsync/v4/redis"
	"github.com/go-redsync/redsync/v4/redis/goredis/v9"
	"github.com/redis/go-redis/v9"
	"github.com/redis/go-redis/v9/logging"
)

// Only a failing test waits this long.
const patience = time.Minute

var program = cmp.Or(os.Getenv("EVERLOCK"), "../../../target/debug/everlock")

// go-redis would log each attempt to reach a server that a test has stopped.
func init() { logging.Disable() }

// is fails the test unless err is the wanted one, which may be nil.
func is(t testing.TB, err, want error) {
	t.Helper()
	if !errors.Is(err, want) {
		t.Fatalf("got the error %v, want %v", err, want)
	}
}

// isA fails the test unless err has this type.
func isA[E error](t *testing.T, err error) {
	t.Helper()
	if want := new(E); !errors.As(err, want) {
		t.Fatalf("got the error %v, want a %T", err, *want)
	}
}

func equal[T any](t *testing.T, got, want T) {
	t.Helper()
	if !reflect.DeepEqual(got, want) {
		t.Fatalf("got\n%v\nwant\n%v", got, want)
	}
}

func eventually(t testing.TB, what string, holds func() bool) {
	t.Helper()
	for began := time.Now(); !holds(); time.Sleep(50 * time.Millisecond) {
		if time.Since(began) > patience {
			t.Fatal("never true:", what)
		}
	}
}

func errorOf[T any](_ T, err error) error { return err }

// start runs a server on a loopback address of its own, so no other program takes its port.
func start(t testing.TB, command func(host, port string) []string) (address string, kill func()) {
	listener, err := net.Listen("tcp", fmt.Sprintf("127.%d.%d.1:0", 1+rand.N(250), rand.N(250)))
	is(t, err, nil)
	address = listener.Addr().String()
	is(t, listener.Close(), nil)
	listens := func() bool {
		connection, err := net.Dial("tcp", address)
		return err == nil && connection.Close() == nil
	}
	// A child that is being started may still have the listener.
	eventually(t, "the port is free", func() bool { return !listens() })
	host, port, _ := net.SplitHostPort(address)
	words := command(host, port)
	process := exec.Command(words[0], words[1:]...)
	is(t, process.Start(), nil)
	kill = func() {
		_ = process.Process.Kill()
		_ = process.Wait()
	}
	t.Cleanup(kill)
	eventually(t, "the server listens", listens)
	return address, kill
}

type node struct {
	*redis.Client
	kill func()
}

// A deployment has servers that redsync and a proxy use together.
type deployment struct {
	nodes []node
	flags []string
	url   string
	locks *everlock.Client
	old   *redsync.Redsync
}

// deploy starts the servers and a proxy. Without other flags, the proxy waits for a node even on a busy machine.
func deploy(t testing.TB, nodes int, proxyFlags ...string) *deployment {
	d := new(deployment)
	var all []pools.Pool
	for range nodes {
		folder := t.TempDir()
		address, kill := start(t, func(host, port string) []string {
			return []string{"redis-server", "--bind", host, "--port", port, "--save", "", "--dir", folder,
				"--proc-title-template", "{title} everlock-test-" + os.Getenv("TESTKIT_RUN")}
		})
		client := redis.NewClient(&redis.Options{Addr: address, ReadTimeout: patience, ContextTimeoutEnabled: true})
		t.Cleanup(func() { _ = client.Close() })
		d.nodes, d.flags = append(d.nodes, node{client, kill}), append(d.flags, "--node=redis://"+address)
		all = append(all, goredis.NewPool(client))
	}
	d.run(t, "cluster", "init", "--new", "--wait=1m")
	if len(proxyFlags) == 0 {
		proxyFlags = []string{"--node-timeout=10s"}
	}
	address, _ := start(t, func(host, port string) []string {
		return slices.Concat([]string{program, "serve", "--listen", host + ":" + port}, d.flags, proxyFlags)
	})
	locks, err := everlock.New(everlock.Config{URLs: []string{"http://" + address}})
	is(t, err, nil)
	d.url, d.locks, d.old = "http://"+address, locks, redsync.New(all...)
	is(t, d.take(t, "ready").Unlock(t.Context()), nil)
	return d
}

// run runs a command of the program on the nodes.
func (d *deployment) run(t testing.TB, words ...string) {
	if output, err := exec.Command(program, append(words, d.flags...)...).CombinedOutput(); err != nil {
		t.Fatal(err, string(output))
	}
}

// take waits for a lock of everlock.
func (d *deployment) take(t testing.TB, name string, options ...everlock.Option) *everlock.Lock {
	t.Helper()
	lock, err := d.locks.Lock(t.Context(), name, append(options, everlock.Wait(patience))...)
	is(t, err, nil)
	return lock
}

// mutex returns a mutex of redsync. By default, it lasts for an hour, and waits for a node even on a busy machine.
func (d *deployment) mutex(name string, options ...redsync.Option) *redsync.Mutex {
	return d.old.NewMutex(name, append([]redsync.Option{redsync.WithExpiry(time.Hour), redsync.WithTimeoutFactor(1)}, options...)...)
}

// takeOld waits for a mutex of redsync.
func (d *deployment) takeOld(t *testing.T, name string, options ...redsync.Option) *redsync.Mutex {
	t.Helper()
	mutex := d.mutex(name, options...)
	eventually(t, "redsync gets the mutex", func() bool { return mutex.TryLock() == nil })
	return mutex
}
