package everlock_test

import (
	"fmt"
	"net"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"os"
	"os/exec"
	"regexp"
	"slices"
	"strings"
	"testing"

	"everlock"
)

type wrappedTransport struct{ http.RoundTripper }

// lockOnce prints the outcome of one try-lock. Go reads the variables of forward proxies once in each process.
func lockOnce(t *testing.T, target string) {
	chosen, _ := url.Parse(os.Getenv("TEST_CHOSEN_PROXY"))
	transport := map[string]http.RoundTripper{
		"wrapped": wrappedTransport{http.DefaultTransport},
		"direct":  &http.Transport{},
		"chosen":  &http.Transport{Proxy: http.ProxyURL(chosen)},
	}[os.Getenv("TEST_TRANSPORT")]
	client, err := everlock.New(everlock.Config{URLs: []string{target}, Transport: transport})
	is(t, err, nil)
	lock, err := client.TryLock(t.Context(), "job")
	if err != nil {
		fmt.Println(err)
		return
	}
	is(t, lock.Unlock(t.Context()), nil)
	fmt.Println("token", lock.Token())
}

func TestAnErrorNamesTheForwardProxy(t *testing.T) {
	if target := os.Getenv("TEST_TARGET"); target != "" {
		lockOnce(t, target)
		return
	}
	t.Parallel()
	// Go exempts loopback addresses and "localhost" from forward proxies, but not that name in capitals.
	proxy, _ := url.Parse(startCluster(t, 1).startProxy(t).url())
	front := httptest.NewServer(httputil.NewSingleHostReverseProxy(proxy))
	defer front.Close()
	_, port, _ := net.SplitHostPort(front.Listener.Addr().String())
	target, down := "http://LOCALHOST:"+port, newServer(t)
	refusing := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		w.WriteHeader(http.StatusForbidden)
	}))
	defer refusing.Close()

	says := func(target string, variables ...string) string {
		command := exec.Command(os.Args[0], "-test.run=^"+t.Name()+"$")
		others := slices.DeleteFunc(os.Environ(), regexp.MustCompile(`(?i)^\w+_proxy=`).MatchString)
		command.Env = slices.Concat(others, variables, []string{"TEST_TARGET=" + target})
		output, err := command.CombinedOutput()
		if err != nil || strings.Contains(string(output), "s3cret") {
			t.Fatalf("%v: %s", err, output)
		}
		return string(output)
	}
	has := func(output, text string, isWanted bool) {
		t.Helper()
		if strings.Contains(output, text) != isWanted {
			t.Fatalf("whether it has %q should be %v: %s", text, isWanted, output)
		}
	}
	forward, cause := "http://ada:s3cret@"+down.address, "the forward proxy "+down.address+" in "
	said := says(target, "http_proxy="+forward)
	has(said, cause+"HTTP_PROXY or http_proxy can't be reached", true)
	advice := regexp.MustCompile(`add (\S+) to NO_PROXY`).FindStringSubmatch(said)
	if advice == nil {
		t.Fatal(said)
	}
	has(says(target, "http_proxy="+forward, "NO_PROXY="+advice[1]), "token ", true)

	has(says("https://LOCALHOST:"+port, "HTTPS_PROXY="+forward), cause+"HTTPS_PROXY", true)
	has(says(target, "HTTP_PROXY="+forward, "TEST_TRANSPORT=wrapped"), cause, true)
	has(says(target, "HTTP_PROXY="+refusing.URL), "went to the forward proxy "+refusing.Listener.Addr().String(), true)

	// These requests don't go to the forward proxy of the environment.
	has(says(down.url(), "HTTP_PROXY="+forward), "NO_PROXY", false)
	has(says("https://LOCALHOST:"+port, "HTTPS_PROXY="+forward, "TEST_TRANSPORT=direct"), "NO_PROXY", false)
	has(says(target, "HTTP_PROXY="+forward, "TEST_TRANSPORT=chosen", "TEST_CHOSEN_PROXY="+refusing.URL), "NO_PROXY", false)
}
