// The README's recipes for a nightly job. TestTheReadmeWorksInAnotherModule puts this file beside them.
package main

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"everlock"
)

func TestEachNightHasOneRun(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var fake everlock.Fake
		runs := 0
		job := func(context.Context, uint64) error { runs++; return nil }
		monitor := func(want bool) {
			t.Helper()
			if got, err := hasSucceededLately(t.Context(), fake.Client()); got != want || err != nil {
				t.Fatal(got, err)
			}
		}
		monitor(false)
		for night := range 3 {
			for range 3 {
				if err := runNightly(t.Context(), fake.Client(), job); err != nil || runs != night+1 {
					t.Fatal(runs, err)
				}
				time.Sleep(4 * time.Hour)
			}
			time.Sleep(11 * time.Hour)
			monitor(true)
		}
		time.Sleep(3 * time.Hour)
		monitor(false)
	})
}
