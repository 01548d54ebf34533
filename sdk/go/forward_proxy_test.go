package everlock_test

import (
	"fmt"
	"net"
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

// lockOnce prints the outcome of one try-lock. Go reads the variables of forward proxies once in each process.
func lockOnce(t *testing.T, target string) {
	client, err := everlock.New(everlock.Config{URLs: []string{target}})
	is(t, err, nil)
	lock, err := client.TryLock(t.Context(), "job")
	if err != nil {
		fmt.Println(err)
		return
	}
	is(t, lock.Unlock(t.Context()), nil)
	fmt.Println("token", lock.Token())
}

func TestAForwardProxyThatIsDownIsNamedAndCanBeAvoided(t *testing.T) {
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

	says := func(variables ...string) string {
		command := exec.Command(os.Args[0], "-test.run=^"+t.Name()+"$")
		others := slices.DeleteFunc(os.Environ(), regexp.MustCompile(`(?i)^\w+_proxy=`).MatchString)
		command.Env = slices.Concat(others, variables, []string{"TEST_TARGET=" + target})
		output, err := command.CombinedOutput()
		if err != nil || strings.Contains(string(output), "s3cret") {
			t.Fatalf("%v: %s", err, output)
		}
		return string(output)
	}
	forward := "http_proxy=http://ada:s3cret@" + down.address
	if said := says(forward); !strings.Contains(said, "proxyconnect") || !strings.Contains(said, down.address) {
		t.Fatal(said)
	}
	if said := says(forward, "NO_PROXY=localhost"); !strings.Contains(said, "token ") {
		t.Fatal(said)
	}
}
