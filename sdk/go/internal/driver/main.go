// Command driver is the Go client of testing/scenarios, whose README describes its lines.
package main

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"log"
	"os"
	"runtime"
	"sync/atomic"
	"time"

	"everlock"
)

func main() {
	client, err := everlock.New(everlock.Config{
		URLs: os.Args[2:], APIKey: os.Getenv("API_KEY"), Prefix: os.Getenv("NAME_PREFIX"),
	})
	if err != nil {
		log.Fatal(err)
	}
	fmt.Println("ready")
	serve(context.Background(), client, bufio.NewScanner(os.Stdin))
}

func serve(ctx context.Context, client *everlock.Client, input *bufio.Scanner) {
	for input.Scan() && input.Text() != "release" {
		var millis time.Duration
		if _, err := fmt.Sscanf(input.Text(), "backlog %d", &millis); err == nil {
			fmt.Println("turns", backlog(millis*time.Millisecond))
			continue
		}
		var name, kind string
		var wait, lease, minHold time.Duration
		if _, err := fmt.Sscan(input.Text(), &name, &kind, &wait, &lease, &minHold); err != nil {
			log.Fatal(err)
		}
		options := []everlock.Option{everlock.MinHold(minHold * time.Millisecond)}
		switch kind {
		case "fifo":
			options = append(options, everlock.FIFO())
		case "read":
			options = append(options, everlock.Shared())
		case "permit":
			options = append(options, everlock.Permits(2))
		}
		if wait >= 0 {
			options = append(options, everlock.Wait(wait*time.Millisecond))
		}
		if lease > 0 {
			options = append(options, everlock.Lease(lease*time.Millisecond))
		}
		err := client.Do(ctx, name, func(ctx context.Context, _ uint64) error {
			fmt.Println("held")
			serve(ctx, client, input)
			return nil
		}, options...)
		fmt.Println(outcome(err), err)
	}
}

// backlog fills the queue of the only processor. The runtime would preempt a turn of more than 10 ms.
func backlog(length time.Duration) (turns int) {
	const tasks, turn = 120, 5 * time.Millisecond
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(1))
	began, counts := time.Now(), make(chan int)
	var worked atomic.Int64
	for range tasks {
		go func() {
			count := 0
			for ; time.Since(began) < length; count++ {
				// All turns follow one timetable, so a busy machine does not lengthen the backlog.
				occupy(time.Duration(worked.Add(int64(turn))) - time.Since(began))
				runtime.Gosched()
			}
			counts <- count
		}()
	}
	for range tasks {
		turns += <-counts
	}
	return turns / tasks
}

func outcome(err error) string {
	words := map[string]error{
		"done": nil, "busy": everlock.ErrHeld, "unavailable": everlock.ErrUnavailable, "lost": everlock.ErrLost,
	}
	for word, kind := range words {
		if errors.Is(err, kind) {
			return word
		}
	}
	return "error"
}
