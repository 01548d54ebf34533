// The README's recipe for a nightly job, on real servers. TestTheReadmeWorksInAnotherModule puts this file beside the
// recipe, defines proxyURL, and replaces time.Hour by hour in the recipe.
package main

import (
	"context"
	"errors"
	"net/http"
	"strings"
	"testing"
	"time"

	"everlock"
)

const hour = 250 * time.Millisecond

func runs(t *testing.T, locks *everlock.Client, options ...everlock.Option) (count int) {
	t.Helper()
	job := func(context.Context, uint64) error { count++; return nil }
	if err := runNightly(t.Context(), locks, t.Name(), job, options...); err != nil {
		t.Fatal(err)
	}
	return count
}

func machine(t *testing.T) *everlock.Client {
	locks, err := everlock.New(everlock.Config{URLs: []string{proxyURL}})
	if err != nil {
		t.Fatal(err)
	}
	return locks
}

func night(t *testing.T) {
	t.Helper()
	began := time.Now()
	if runs(t, machine(t)) != 1 {
		t.Fatal("the night was skipped")
	}
	// A busy machine may spread the starts over more than the minimum hold.
	if more := runs(t, machine(t)) + runs(t, machine(t)); more > int(time.Since(began)/hour) {
		t.Fatal("the job ran twice")
	}
}

func TestNoNightIsSkipped(t *testing.T) {
	for name, day := range map[string]func(*testing.T){
		"a short day":     func(*testing.T) { time.Sleep(22*hour + hour/2) },
		"a delayed start": func(*testing.T) { time.Sleep(13 * hour) },
		"repetitions": func(t *testing.T) {
			time.Sleep(10 * hour)
			night(t)
			time.Sleep(13 * hour)
			if runs(t, machine(t), everlock.MinHold(0)) != 1 {
				t.Fatal("the repetition was skipped")
			}
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			night(t)
			day(t)
			night(t)
		})
	}
}

func TestASecondRunNeedsARequestOrALoss(t *testing.T) {
	var fake everlock.Fake
	for range 2 {
		for _, locks := range []*everlock.Client{machine(t), fake.Client()} {
			if runs(t, locks, everlock.MinHold(time.Hour)) != 1 || runs(t, locks) != 0 {
				t.Fatal("the job did not run once with", locks)
			}
		}
		fake.Lose(t.Name())
		response, err := http.Post(proxyURL+"/lock/revoke", "application/json", strings.NewReader(`{"key":"`+t.Name()+`"}`))
		if err != nil {
			t.Fatal(err)
		}
		response.Body.Close()
	}
}

func TestABusyLockInsideTheJobIsAnError(t *testing.T) {
	job := func(context.Context, uint64) error { return everlock.ErrHeld }
	if err := runNightly(t.Context(), machine(t), t.Name(), job); !errors.Is(err, everlock.ErrHeld) {
		t.Fatal(err)
	}
}
