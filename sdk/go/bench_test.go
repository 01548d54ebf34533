package everlock_test

import (
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strings"
	"sync/atomic"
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
		time.Sleep(30 * time.Second)
		for _, lock := range locks {
			is(b, lock.Unlock(b.Context()), nil)
		}
	}
}

// The bare requests parse no response. Both take turns of half a second.
func BenchmarkAgainstBareHTTP(b *testing.B) {
	url := startCluster(b, 3).startProxy(b).url()
	client, plain := connect(b, url), http.Client{Transport: &http.Transport{MaxIdleConnsPerHost: 256}}
	ours := func(name string) error {
		lock, err := client.Lock(b.Context(), name)
		if err != nil {
			return err
		}
		return lock.Unlock(b.Context())
	}
	bare := func(name string) error {
		body := `{"key":"` + name + `","uuid":"` + rand.Text() + `"}`
		for _, path := range []string{"/lock/acquire", "/lock/release"} {
			response, err := plain.Post(url+path, "application/json", strings.NewReader(body))
			if err != nil {
				return err
			}
			_, err = io.Copy(io.Discard, response.Body)
			if response.Body.Close(); err != nil || response.StatusCode != http.StatusOK {
				return errors.Join(err, errors.New(response.Status))
			}
		}
		return nil
	}
	for _, goroutines := range []int{1, 16} {
		b.Run(fmt.Sprint(goroutines), func(b *testing.B) {
			var ratios []float64
			for b.Loop() {
				for range 9 {
					ratios = append(ratios, rate(b, goroutines, ours)/rate(b, goroutines, bare))
				}
			}
			slices.Sort(ratios)
			b.ReportMetric(ratios[0], "lowest")
			b.ReportMetric(ratios[len(ratios)/2], "median")
			b.ReportMetric(ratios[len(ratios)-1], "highest")
		})
	}
}

func rate(b *testing.B, goroutines int, cycle func(name string) error) float64 {
	var count atomic.Int64
	began := time.Now()
	is(b, together(goroutines, func(i int) (err error) {
		for name := fmt.Sprint(i); err == nil && time.Since(began) < time.Second/2; count.Add(1) {
			err = cycle(name)
		}
		return err
	}), nil)
	return float64(count.Load()) / time.Since(began).Seconds()
}
