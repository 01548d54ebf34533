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
	serve(context.Background(), client, nil, bufio.NewScanner(os.Stdin))
}

func serve(ctx context.Context, client *everlock.Client, innermost *everlock.Lock, input *bufio.Scanner) {
	for input.Scan() && input.Text() != "release" {
		var millis time.Duration
		if _, err := fmt.Sscanf(input.Text(), "backlog %d", &millis); err == nil {
			fmt.Println("turns", backlog(millis*time.Millisecond))
			continue
		}
		if _, err := fmt.Sscanf(input.Text(), "limit %d", &millis); err == nil {
			if err := innermost.SetTimeLimit(ctx, millis*time.Millisecond); err != nil {
				fmt.Println(outcome(err), err)
			} else {
				fmt.Println("moved", innermost.Remaining().Milliseconds())
			}
			continue
		}
		if input.Text() == "hang" {
			<-innermost.Context().Done()
			fmt.Println("told", reason(context.Cause(innermost.Context())))
			continue
		}
		var name, kind string
		var wait, lease, minHold, limit time.Duration
		if count, err := fmt.Sscan(input.Text(), &name, &kind, &wait, &lease, &minHold, &limit); count < 5 {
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
		work := func(ctx context.Context, lock *everlock.Lock) {
			fmt.Println("held")
			serve(ctx, client, lock, input)
		}
		var err error
		if limit > 0 {
			err = doWithLock(ctx, client, name, work, append(options, everlock.TimeLimit(limit*time.Millisecond)))
		} else {
			err = client.Do(ctx, name, func(ctx context.Context, _ uint64) error {
				work(ctx, nil)
				return nil
			}, options...)
		}
		fmt.Println(outcome(err), err)
	}
}

// doWithLock is like Do, whose work does not get the Lock.
func doWithLock(
	ctx context.Context, client *everlock.Client, name string, work func(context.Context, *everlock.Lock), options []everlock.Option,
) error {
	lock, err := client.Lock(ctx, name, options...)
	if err != nil {
		return err
	}
	work(ctx, lock)
	return lock.Unlock(ctx)
}

func reason(loss error) string {
	if errors.Is(loss, everlock.ErrTimeLimit) {
		return "time_limit"
	}
	return "other"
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
