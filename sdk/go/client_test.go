package everlock_test

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"everlock"
)

// together runs n functions at once, and joins their errors.
func together(n int, each func(i int) error) (err error) {
	results := make(chan error)
	for i := range n {
		go func() { results <- each(i) }()
	}
	for range n {
		err = errors.Join(err, <-results)
	}
	return err
}

type roundTripper func(*http.Request) (*http.Response, error)

func (f roundTripper) RoundTrip(r *http.Request) (*http.Response, error) { return f(r) }

// It counts goroutines, so it runs alone.
func TestAThousandCancelledAcquiresLeaveNothing(t *testing.T) {
	nodes := startCluster(t, 3)
	client, before := connect(t, nodes.startProxy(t).url()), runtime.NumGoroutine()
	var names, cancelled atomic.Int64
	is(t, together(4, func(int) error {
		for cancelled.Load() < 1000 {
			n := names.Add(1)
			ctx, cancel := context.WithCancel(t.Context())
			time.AfterFunc(time.Duration(n%40)*100*time.Microsecond, cancel)
			lock, err := client.Lock(ctx, fmt.Sprint(n/2), everlock.Lease(5*time.Minute))
			<-ctx.Done()
			if err == nil {
				err = lock.Unlock(ctx)
			} else if errors.Is(err, context.Canceled) {
				cancelled.Add(1)
				// The next one should find a connection, and a proxy that has caught up.
				err = client.Do(t.Context(), fmt.Sprint("free", n), func(context.Context, uint64) error { return nil })
			}
			if err != nil {
				return err
			}
		}
		return nil
	}), nil)
	client.Close()
	for _, node := range nodes.nodes {
		eventually(t, "no lock is left", func() bool { return node.redis(t, "KEYS", "Evermind:*") == "" })
	}
	eventually(t, "no goroutine is left", func() bool { return runtime.NumGoroutine() <= before })
}

func TestACancelledAcquireThatArrivesLateLeavesNothing(t *testing.T) {
	t.Parallel()
	nodes := startCluster(t, 1)
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	var delayed *http.Request
	var releases atomic.Int64
	delay := func(r *http.Request) (*http.Response, error) {
		if strings.HasSuffix(r.URL.Path, "acquire") {
			delayed = r.Clone(t.Context())
			cancel()
			return nil, ctx.Err()
		}
		defer releases.Add(1)
		return http.DefaultTransport.RoundTrip(r)
	}
	client, err := everlock.New(everlock.Config{URLs: []string{nodes.startProxy(t).url()}, Transport: roundTripper(delay)})
	is(t, err, nil)
	_, err = client.Lock(ctx, "a", everlock.Lease(5*time.Minute))
	is(t, err, context.Canceled)
	eventually(t, "two releases have overtaken it", func() bool { return releases.Load() == 2 })
	response, err := http.DefaultTransport.RoundTrip(delayed)
	is(t, err, nil)
	is(t, response.Body.Close(), nil)
	if response.StatusCode != http.StatusOK {
		t.Fatal(response.Status)
	}
	eventually(t, "no lock is left", func() bool { return nodes.nodes[0].redis(t, "KEYS", "Evermind:*") == "" })
}

func TestFiftyTakeTurnsThroughTwoProxiesWithADeadNodeAndLostResponses(t *testing.T) {
	t.Parallel()
	nodes := startCluster(t, 3)
	proxies := []*server{nodes.startProxy(t), nodes.startProxy(t)}
	nodes.nodes[0].kill()
	var requests, last atomic.Uint64
	balancer := func(r *http.Request) (*http.Response, error) {
		n, r := requests.Add(1), r.Clone(r.Context())
		r.URL.Host = proxies[n%2].address
		response, err := http.DefaultTransport.RoundTrip(r)
		if err == nil && n%7 == 0 {
			return nil, errors.Join(errors.New("the response is lost"), response.Body.Close())
		}
		return response, err
	}
	client, err := everlock.New(everlock.Config{URLs: []string{proxies[0].url()}, Transport: roundTripper(balancer)})
	is(t, err, nil)
	is(t, together(50, func(int) error {
		return client.Do(t.Context(), "turns", func(_ context.Context, token uint64) error {
			before := last.Swap(token)
			if time.Sleep(time.Millisecond); before >= token || last.Load() != token {
				return errors.New("the turns overlap")
			}
			return nil
		}, everlock.Wait(2*patience))
	}), nil)
}

func TestADeadlineEndsAWaitAndDoesNotCountAgainstTheProxy(t *testing.T) {
	t.Parallel()
	other := httptest.NewServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) { t.Error("the client has moved") }))
	defer other.Close()
	client := connect(t, startCluster(t, 1).startProxy(t).url(), other.URL)
	defer client.Close()
	first := take(t, client, "a", everlock.Lease(patience), everlock.Permits(2), everlock.Take(2))
	if !slices.Equal(first.Permits(), []int{1, 2}) {
		t.Fatal(first.Permits())
	}
	ctx, cancel := context.WithTimeout(t.Context(), 8*time.Second)
	defer cancel()
	_, err := client.Lock(ctx, "a")
	is(t, err, context.DeadlineExceeded)
	is(t, err, everlock.ErrHeld)
	is(t, first.Unlock(ctx), nil)
}

func TestARefusedWaitBecomesMaxWait(t *testing.T) {
	t.Parallel()
	urls := []string{startCluster(t, 1).startProxy(t, "--max-wait=700ms").url()}
	// Each case replaces a text in the proxy's responses.
	for name, c := range map[string]struct {
		from, to string
		waits    []int
		err      error
	}{
		"another message": {"wait is", "it is", []int{1000, 700}, nil},
		"no maxWait":      {"maxWait", "other", []int{1000}, everlock.ErrInvalid},
		"no waiting":      {`"maxWait":700`, `"maxWait":0`, []int{1000}, everlock.ErrInvalid},
		"no progress":     {`"maxWait":700`, `"maxWait":1000`, []int{1000}, everlock.ErrInvalid},
	} {
		var waits []int
		relay := func(r *http.Request) (*http.Response, error) {
			sent, _ := io.ReadAll(r.Body)
			var fields struct{ Wait int }
			if r.URL.Path == "/lock/acquire" && json.Unmarshal(sent, &fields) == nil {
				waits = append(waits, fields.Wait)
			}
			response, err := http.Post(r.URL.String(), "application/json", bytes.NewReader(sent))
			if err != nil {
				return nil, err
			}
			defer response.Body.Close()
			text, err := io.ReadAll(response.Body)
			response.Body = io.NopCloser(strings.NewReader(strings.ReplaceAll(string(text), c.from, c.to)))
			return response, err
		}
		client, err := everlock.New(everlock.Config{URLs: urls, Transport: roundTripper(relay)})
		is(t, err, nil)
		_, err = client.Lock(t.Context(), name, everlock.Wait(patience))
		client.Close()
		is(t, err, c.err)
		// A proxy that has just started may need several requests.
		if waits = slices.Compact(waits); !slices.Equal(waits, c.waits) {
			t.Errorf("%s: got the waits %v, want %v", name, waits, c.waits)
		}
	}
}

func TestSlowRenewalsCount(t *testing.T) {
	t.Parallel()
	slow := func(r *http.Request) (*http.Response, error) {
		if r.URL.Path == "/lock/extend" {
			time.Sleep(5500 * time.Millisecond)
		}
		return http.DefaultTransport.RoundTrip(r)
	}
	urls := []string{startCluster(t, 1).startProxy(t).url()}
	client, err := everlock.New(everlock.Config{URLs: urls, Transport: roundTripper(slow)})
	is(t, err, nil)
	lock := take(t, client, "a", everlock.Lease(15*time.Second))
	time.Sleep(16 * time.Second)
	is(t, lock.Unlock(t.Context()), nil)
}

func TestAnUnusableRenewWithinIsIgnored(t *testing.T) {
	t.Parallel()
	urls := []string{startCluster(t, 1).startProxy(t).url()}
	for _, value := range []string{"0", "-5", "null", `"soon"`, "1e300", "9223372036854775807"} {
		add := func(r *http.Request) (*http.Response, error) {
			if r.URL.Path == "/lock/extend" {
				t.Error("an early renewal after", value)
			}
			response, err := http.DefaultTransport.RoundTrip(r)
			if err != nil {
				return nil, err
			}
			defer response.Body.Close()
			text, err := io.ReadAll(response.Body)
			response.Body = io.NopCloser(strings.NewReader(strings.Replace(string(text), "{", `{"renewWithin":`+value+",", 1)))
			return response, err
		}
		client, err := everlock.New(everlock.Config{URLs: urls, Transport: roundTripper(add)})
		is(t, err, nil)
		lock := take(t, client, "a", everlock.Lease(patience))
		time.Sleep(300 * time.Millisecond)
		is(t, lock.Unlock(t.Context()), nil)
	}
}

func TestAPIKeys(t *testing.T) {
	t.Parallel()
	secrets := filepath.Join(t.TempDir(), "secrets")
	is(t, os.WriteFile(secrets, []byte(strings.Repeat("0123456789abcdef", 4)), 0o600), nil)
	key := run(t, program, "keys", "issue", "--identity=acme", "--api-key-secret-file", secrets)
	proxy := startCluster(t, 1).startProxy(t, "--auth=keys", "--api-key-secret-file", secrets)
	client, err := everlock.New(everlock.Config{URLs: []string{proxy.url() + "/"}, APIKey: key + "\n"})
	is(t, err, nil)
	lock := take(t, client, "ä", everlock.Also("b", "ä", "b"))
	if len(lock.Tokens()) != 2 || strings.Contains(fmt.Sprintf("%+v", client), key) {
		t.Fatal(lock.Tokens(), client)
	}
	is(t, lock.Unlock(t.Context()), nil)
	_, err = connect(t, proxy.url()).Lock(t.Context(), "a")
	is(t, err, everlock.ErrInvalid)
}

func TestAnotherServersAnswerIsNoSuccess(t *testing.T) {
	t.Parallel()
	cached := `{"acquired":true,"validity":9000,"fencingToken":7,"config":{"uuid":"another"}}`
	for _, text := range []string{"", "<html>", "null", "[]", "{}", `{"acquired":true}`, cached} {
		other := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { fmt.Fprint(w, text) }))
		client := connect(t, other.URL)
		t.Cleanup(func() { client.Close(); other.Close() })
		_, err := client.Lock(t.Context(), "a")
		is(t, err, everlock.ErrUnavailable)
	}
}

func TestBadArgumentsAreNamed(t *testing.T) {
	t.Parallel()
	url := newServer(t).url()
	lock := func(name string, options ...everlock.Option) error {
		_, err := connect(t, url).TryLock(t.Context(), name, options...)
		return err
	}
	create := func(key string, urls ...string) error {
		_, err := everlock.New(everlock.Config{URLs: urls, APIKey: key})
		return err
	}
	for argument, err := range map[string]error{
		"URLs":    create(""),
		"URLs[1]": create("", url, "redis://:secret@127.0.0.1"),
		"APIKey":  create("a\nsecret", url),
		"name":    lock("\xff"),
		"Also":    lock("a", everlock.Also("")),
		"Lease":   lock("a", everlock.Lease(30)),
		"Wait":    lock("a", everlock.Wait(-1)),
		"MaxHold": lock("a", everlock.MaxHold(0)),
		"MinHold": lock("a", everlock.MinHold(time.Hour), everlock.Shared()),
		"Note":    lock("a", everlock.Note(strings.Repeat("n", 92))),
		"Permits": lock("a", everlock.Permits(0)),
		"Take":    lock("a", everlock.Take(2)),
	} {
		if is(t, err, everlock.ErrInvalid); !strings.Contains(err.Error(), argument) || strings.Contains(err.Error(), "secret") {
			t.Error(argument, err)
		}
	}
}

func TestTheReadmeWorksInAnotherModule(t *testing.T) {
	t.Parallel()
	readme, err := os.ReadFile("README.md")
	is(t, err, nil)
	block := func(language, word string) string {
		for _, rest := range strings.Split(string(readme), "```"+language+"\n")[1:] {
			if code, _, _ := strings.Cut(rest, "```"); strings.Contains(code, word) {
				return code
			}
		}
		t.Fatal("no example has", word)
		return ""
	}
	nightly, err := os.ReadFile("testdata/nightly_test.go")
	is(t, err, nil)
	folder, url := t.TempDir(), startCluster(t, 1).startProxy(t).url()
	for name, code := range map[string]string{
		"main.go":         strings.ReplaceAll(block("go", "func main"), "http://127.0.0.1:8080", url),
		"unit_test.go":    block("go", "everlock.Fake"),
		"proxy_test.go":   block("go", "func start"),
		"nightly_test.go": string(nightly),
		"recipes_test.go": `package main; import ("context"; "time"; "everlock");` + block("go", "func runNightly"),
	} {
		is(t, os.WriteFile(filepath.Join(folder, name), []byte(code), 0o600), nil)
	}
	programs, err := filepath.Abs(filepath.Dir(program))
	is(t, err, nil)
	install := strings.ReplaceAll(block("console", "go mod"), "../everlock/sdk/go", `"$OLDPWD"`)
	// The unit test must pass without the program.
	script := `cd "$0"; go mod init app;` + install + `go run .; go test -c;
		PATH= ./app.test -test.v -test.run Report; PATH=$1 ./app.test -test.parallel 8`
	output, err := exec.Command("sh", "-ec", script, folder, programs).CombinedOutput()
	if text := string(output); err != nil || !strings.Contains(text, "\ntoken ") || !strings.Contains(text, "PASS: TestReport") {
		t.Fatal(err, text)
	}
}
