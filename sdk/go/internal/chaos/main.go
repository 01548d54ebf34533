// Command chaos is the Go client of scripts/chaos. testing/chaos/src/balanced/driven.rs describes its lines.
package main

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"log"
	"os"
	"time"

	"everlock"
)

func main() {
	client, err := everlock.New(everlock.Config{URLs: os.Args[1:]})
	if err != nil {
		log.Fatal(err)
	}
	var lock *everlock.Lock
	for input := bufio.NewScanner(os.Stdin); input.Scan(); {
		switch line := input.Text(); line {
		case "remaining":
			fmt.Println(lock.Remaining().Microseconds())
		case "release":
			fmt.Println(outcome(lock.Unlock(context.Background())))
		default:
			if lock, err = acquire(client, line); err != nil {
				fmt.Println(outcome(err))
			} else {
				fmt.Println(lock.Token())
			}
		}
	}
	client.Close()
}

func acquire(client *everlock.Client, line string) (*everlock.Lock, error) {
	var kind, name, note string
	var lease, wait time.Duration
	if _, err := fmt.Sscan(line, &kind, &name, &note, &lease, &wait); err != nil {
		return nil, err
	}
	kinds := map[string][]everlock.Option{
		"fifo": {everlock.FIFO()}, "read": {everlock.Shared()}, "permit": {everlock.Permits(3)},
	}
	options := append(kinds[kind], everlock.Lease(lease*time.Millisecond), everlock.Wait(wait*time.Millisecond))
	return client.Lock(context.Background(), name, append(options, everlock.Note(note))...)
}

func outcome(err error) string {
	words := map[string]error{
		"ok": nil, "contended": everlock.ErrHeld, "unavailable": everlock.ErrUnavailable, "lost": everlock.ErrLost,
	}
	for word, kind := range words {
		if errors.Is(err, kind) {
			return fmt.Sprint(word, " ", err)
		}
	}
	panic(err)
}
