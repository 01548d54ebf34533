package everlock_test

import (
	"testing"
	"time"

	"everlock"
)

// hasLease fails the test unless the servers keep the lock for nearly this many seconds.
func hasLease(t *testing.T, proxy *server, name string, seconds int64) {
	t.Helper()
	if left := proxy.ask(t, "status", name).Remaining; left > seconds*1000 || left < (seconds-4)*1000 {
		t.Fatalf("%s has %d ms instead of %d s", name, left, seconds)
	}
}

func TestTheProxyChoosesTheDefaultLease(t *testing.T) {
	t.Parallel()
	proxy := startCluster(t, 1).startProxy(t)
	client := connect(t, proxy.url())
	plain := take(t, client, "plain")
	hasLease(t, proxy, "plain", 30)
	if left := plain.Remaining(); left < 20*time.Second {
		t.Fatal("the validity is only", left)
	}
	take(t, client, "own", everlock.Lease(12*time.Second))
	hasLease(t, proxy, "own", 12)
	for name, seconds := range map[string]int64{"short": 8, "long": 20} {
		lock := take(t, client, name, everlock.TimeLimit(time.Duration(seconds)*time.Second))
		hasLease(t, proxy, name, seconds)
		is(t, lock.SetTimeLimit(t.Context(), time.Hour), nil)
		hasLease(t, proxy, name, 30)
	}
}

func TestNoDefaultLeaseOutlastsMaxHoldByMoreThanTenSeconds(t *testing.T) {
	t.Parallel()
	proxy := startCluster(t, 1).startProxy(t)
	take(t, connect(t, proxy.url()), "held", everlock.MaxHold(8*time.Second))
	hasLease(t, proxy, "held", 18)
	// The first renewal is due after 6 s.
	time.Sleep(7 * time.Second)
	if left := proxy.ask(t, "status", "held").Remaining; left > 12_000 {
		t.Fatal("the lock stays for", left, "ms")
	}
}
