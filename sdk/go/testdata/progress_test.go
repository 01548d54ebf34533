package main

import (
	"context"
	"errors"
	"testing"

	"everlock"
)

func TestAnImportEndsWithItsLock(t *testing.T) {
	var fake everlock.Fake
	var done []string
	step := func(_ context.Context, file string) error {
		if done = append(done, file); file == "b" {
			fake.Lose("import")
		}
		return nil
	}
	if err := importAll(t.Context(), fake.Client(), []string{"a"}, step); err != nil {
		t.Fatal(err)
	}
	err := importAll(t.Context(), fake.Client(), []string{"b", "c"}, step)
	if !errors.Is(err, everlock.ErrLost) || len(done) != 2 {
		t.Fatal(err, done)
	}
}

func TestTheWorkerFreesTheLockOfTheScheduler(t *testing.T) {
	var fake everlock.Fake
	var owner string
	send := func(id string, _ uint64) error { owner = id; return nil }
	for range 2 {
		if err := enqueueExport(t.Context(), fake.Client(), send); err != nil {
			t.Fatal(err)
		}
		if err := enqueueExport(t.Context(), fake.Client(), send); !errors.Is(err, everlock.ErrHeld) {
			t.Fatal(err)
		}
		if err := runExport(t.Context(), fake.Client(), owner, func() error { return nil }); err != nil {
			t.Fatal(err)
		}
	}
}
