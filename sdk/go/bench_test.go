package everlock_test

import (
	"fmt"
	"testing"
	"time"

	"everlock"
)

func BenchmarkHoldAThousand(b *testing.B) {
	client := connect(b, startCluster(b, 3).startProxy(b).url())
	for b.Loop() {
		var locks []*everlock.Lock
		for i := range 1000 {
			locks = append(locks, take(b, client, fmt.Sprint(i)))
		}
		time.Sleep(15 * time.Second) // This is longer than their lease.
		for _, lock := range locks {
			is(b, lock.Unlock(b.Context()), nil)
		}
	}
}
