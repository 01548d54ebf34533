package everlock_test

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"net/http"
	"os"
	"os/exec"
	"slices"
	"strings"
	"testing"
	"time"

	"everlock"
)

// Only a failing test waits this long.
const patience = time.Minute

var program = cmp.Or(os.Getenv("EVERLOCK"), "../../target/debug/everlock")

// is fails the test unless err is the wanted one, which may be nil.
func is(t testing.TB, err, want error) {
	t.Helper()
	if !errors.Is(err, want) {
		t.Fatalf("got the error %v, want %v", err, want)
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

func run(t testing.TB, name string, arguments ...string) string {
	t.Helper()
	output, err := exec.Command(name, arguments...).Output()
	is(t, err, nil)
	return strings.TrimSpace(string(output))
}

// A server has a loopback address of its own, so no other program takes its port during a restart.
type server struct {
	address, host, port string
	command             []string
	process             *exec.Cmd
}

func newServer(t testing.TB) *server {
	listener, err := net.Listen("tcp", fmt.Sprintf("127.%d.%d.1:0", 1+rand.N(250), rand.N(250)))
	is(t, err, nil)
	s := &server{address: listener.Addr().String()}
	s.host, s.port, _ = strings.Cut(s.address, ":")
	is(t, listener.Close(), nil)
	// A child that is being started may still have the listener.
	eventually(t, "the port is free", func() bool { return !s.listens() })
	t.Cleanup(s.kill)
	return s
}

func (s *server) listens() bool {
	connection, err := net.Dial("tcp", s.address)
	return err == nil && connection.Close() == nil
}

func (s *server) start(t testing.TB) *server {
	s.process = exec.Command(s.command[0], s.command[1:]...)
	is(t, s.process.Start(), nil)
	eventually(t, "the server listens", s.listens)
	return s
}

func (s *server) kill() {
	if s.process != nil && s.process.Process != nil {
		_ = s.process.Process.Kill()
		_ = s.process.Wait()
	}
}

func (s *server) url() string { return "http://" + s.address }

func (s *server) redis(t testing.TB, command ...string) string {
	return run(t, "redis-cli", append([]string{"-h", s.host, "-p", s.port}, command...)...)
}

type holder struct {
	Note      string
	Remaining int64
}

type status struct {
	holder
	Holders     []holder
	QueueLength int
}

func (s *server) ask(t testing.TB, operation, key string) (found status) {
	t.Helper()
	response, err := http.Post(s.url()+"/lock/"+operation, "application/json", strings.NewReader(`{"key":"`+key+`"}`))
	is(t, err, nil)
	defer response.Body.Close()
	if response.StatusCode != http.StatusOK {
		t.Fatal(operation, response.Status)
	}
	is(t, json.NewDecoder(response.Body).Decode(&found), nil)
	return found
}

func startRedis(t testing.TB, options ...string) *server {
	folder, s := t.TempDir(), newServer(t)
	s.command = append([]string{"redis-server", "--bind", s.host, "--port", s.port, "--save", "", "--dir", folder,
		"--proc-title-template", "{title} everlock-test-" + os.Getenv("TESTKIT_RUN")}, options...)
	return s.start(t)
}

type cluster struct {
	nodes []*server
	flags []string
}

func startCluster(t testing.TB, nodes int, options ...string) *cluster {
	c := new(cluster)
	for range nodes {
		node := startRedis(t)
		c.nodes, c.flags = append(c.nodes, node), append(c.flags, "--node=redis://"+node.address)
	}
	run(t, program, slices.Concat([]string{"cluster", "init", "--new", "--wait=1m"}, c.flags, options)...)
	return c
}

func (c *cluster) startProxy(t testing.TB, options ...string) *server {
	s := newServer(t)
	// No node is that slow, even on a busy machine.
	s.command = slices.Concat([]string{program, "serve", "--node-timeout=10s", "--listen", s.address}, c.flags, options)
	return s.start(t)
}

func connect(t testing.TB, urls ...string) *everlock.Client {
	client, err := everlock.New(everlock.Config{URLs: urls})
	is(t, err, nil)
	return client
}

func take(t testing.TB, client *everlock.Client, name string, options ...everlock.Option) *everlock.Lock {
	t.Helper()
	lock, err := client.Lock(t.Context(), name, append(options, everlock.Wait(patience))...)
	is(t, err, nil)
	return lock
}
