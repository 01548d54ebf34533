// Compares the client with redsync, and with bare requests to the same proxy. Only scripts/check --bench runs this.

package switching

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	mathrand "math/rand/v2"
	"net/http"
	"runtime"
	"slices"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/go-redsync/redsync/v4"
	pools "github.com/go-redsync/redsync/v4/redis"
	"github.com/go-redsync/redsync/v4/redis/goredis/v9"
	"github.com/redis/go-redis/v9"
)

const (
	turns = 21
	turn  = 80 * time.Millisecond
	// Each name has this text, so the keys that are left can be found.
	mark = "bench-"
)

// A cycle takes a lock, runs the work, and releases the lock.
type cycle func(name string, work func()) error

type load struct {
	title                                 string
	servers, goroutines, names, nameBytes int
}

func BenchmarkBesideRedsync(b *testing.B) {
	deployments := map[int]*deployment{1: deploy(b, 1), 3: deploy(b, 3)}
	for b.Loop() {
		fmt.Println("\n| load | locks per second | ratio to redsync | ratio to bare requests |",
			"µs of the client's CPU: everlock, redsync, bare |\n|---|---|---|---|---|")
		for _, l := range []load{
			{"one server, 1 goroutine", 1, 1, 1, 10},
			{"one server, 64 goroutines", 1, 64, 64, 10},
			{"three servers, 1 goroutine", 3, 1, 1, 10},
			{"three servers, 64 goroutines", 3, 64, 64, 10},
			{"one server, 16 goroutines want one name", 1, 16, 1, 10},
			{"one server, 64 goroutines, names of 500 bytes", 1, 64, 64, 500},
		} {
			l.compare(b, deployments[l.servers])
		}
	}
}

// compare prints one row. The sides take their turns in a random order, after two that open the connections.
func (l load) compare(b *testing.B, d *deployment) {
	sides := []cycle{withEverlock(d), withRedsync(b, d), withBareRequests(b, d)}
	var rates, micros [3][]float64
	for i := -2; i < turns; i++ {
		for _, side := range mathrand.Perm(len(sides)) {
			if rate, cpu := l.measure(b, sides[side]); i >= 0 {
				rates[side], micros[side] = append(rates[side], rate), append(micros[side], cpu)
			}
		}
	}
	for _, node := range d.nodes {
		eventually(b, "no lock is left", func() bool {
			keys, err := node.Keys(b.Context(), "*"+mark+"*").Result()
			return err == nil && len(keys) == 0
		})
	}
	fmt.Printf("| %s | %.0f | %s | %s | %.0f, %.0f, %.0f |\n", l.title, quartile(rates[0], 2), ratio(rates[0], rates[1]),
		ratio(rates[0], rates[2]), quartile(micros[0], 2), quartile(micros[1], 2), quartile(micros[2], 2))
}

// measure runs one turn, and returns the locks per second and this process's microseconds of CPU for each. It adds up
// the rates of the goroutines, so a waiter of redsync that sleeps beyond the turn does not count against the others.
func (l load) measure(b *testing.B, run cycle) (rate, micros float64) {
	var locks, overlaps atomic.Int64
	holders, rates := make([]atomic.Int32, l.names), make(chan float64, l.goroutines)
	cpuBefore, began := cpuTime(b), time.Now()
	for i := range l.goroutines {
		go func() {
			name, inside := fmt.Sprintf("%s%0*d", mark, l.nameBytes-len(mark), i%l.names), &holders[i%l.names]
			work := func() {
				overlaps.Add(int64(inside.Add(1) - 1))
				if l.names < l.goroutines {
					runtime.Gosched() // A second holder needs a chance to show.
				}
				inside.Add(-1)
			}
			var count int64
			for ; count == 0 || time.Since(began) < turn; count++ {
				if err := run(name, work); err != nil {
					b.Error(err)
					break
				}
			}
			locks.Add(count)
			rates <- float64(count) / time.Since(began).Seconds()
		}()
	}
	for range l.goroutines {
		rate += <-rates
	}
	if b.Failed() || overlaps.Load() > 0 {
		b.Fatalf("%s: the turn has failed, and %d locks had a second holder", l.title, overlaps.Load())
	}
	return rate, float64((cpuTime(b) - cpuBefore).Microseconds()) / float64(locks.Load())
}

func withEverlock(d *deployment) cycle {
	return func(name string, work func()) error {
		lock, err := d.locks.Lock(context.Background(), name)
		if err != nil {
			return err
		}
		work()
		return lock.Unlock(context.Background())
	}
}

// withRedsync has clients of its own, since those of the tests don't have the default settings.
func withRedsync(b *testing.B, d *deployment) cycle {
	var all []pools.Pool
	for _, node := range d.nodes {
		client := redis.NewClient(&redis.Options{Addr: node.Options().Addr})
		b.Cleanup(func() { _ = client.Close() })
		all = append(all, goredis.NewPool(client))
	}
	locks := redsync.New(all...)
	return func(name string, work func()) error {
		mutex := locks.NewMutex(name)
		if err := mutex.Lock(); err != nil {
			return err
		}
		work()
		if isReleased, err := mutex.Unlock(); !isReleased {
			return errors.Join(errors.New("redsync has not released its lock"), err)
		}
		return nil
	}
}

// withBareRequests parses no response, and has no timeouts.
func withBareRequests(b *testing.B, d *deployment) cycle {
	client := http.Client{Transport: &http.Transport{MaxIdleConnsPerHost: 256}}
	b.Cleanup(client.CloseIdleConnections)
	post := func(path, body string) error {
		response, err := client.Post(d.url+path, "application/json", strings.NewReader(body))
		if err != nil {
			return err
		}
		_, err = io.Copy(io.Discard, response.Body)
		if response.Body.Close(); err != nil || response.StatusCode != http.StatusOK {
			return errors.Join(err, errors.New(response.Status))
		}
		return nil
	}
	return func(name string, work func()) error {
		fields := `{"key":"` + name + `","uuid":"` + rand.Text() + `"`
		if err := post("/lock/acquire", fields+`,"wait":25000}`); err != nil {
			return err
		}
		work()
		return post("/lock/release", fields+"}")
	}
}

func cpuTime(b *testing.B) time.Duration {
	var usage syscall.Rusage
	is(b, syscall.Getrusage(syscall.RUSAGE_SELF, &usage), nil)
	return time.Duration(usage.Utime.Nano() + usage.Stime.Nano())
}

// ratio returns the median and the quartiles of the ratios of all turns.
func ratio(ours, theirs []float64) string {
	var ratios []float64
	for i := range ours {
		ratios = append(ratios, ours[i]/theirs[i])
	}
	return fmt.Sprintf("%.2f (%.2f–%.2f)", quartile(ratios, 2), quartile(ratios, 1), quartile(ratios, 3))
}

func quartile(values []float64, which int) float64 {
	return slices.Sorted(slices.Values(values))[(len(values)-1)*which/4]
}
