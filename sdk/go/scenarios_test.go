package everlock_test

import (
	"context"
	"encoding/json"
	"errors"
	"os"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"everlock"
)

// The README of testing/scenarios describes the table and its steps.
var table struct {
	Times map[string]int64
	Kinds map[string]struct {
		Keys                     int
		Request, Admits, Refuses *fields
	}
	Scenarios []scenario
}

type fields struct {
	Permits, Take      int
	Shared, Upgradable bool
}

func (f *fields) options() []everlock.Option {
	switch {
	case f.Permits > 0:
		return []everlock.Option{everlock.Permits(f.Permits), everlock.Take(max(f.Take, 1))}
	case f.Shared || f.Upgradable:
		return []everlock.Option{everlock.Shared()}
	}
	return nil
}

type scenario struct {
	Kind, Ending         string
	Options, Conversions []string
	Lost, Stays          bool
	Refused              *struct{ Message string }
}

func (s scenario) has(option string) bool { return slices.Contains(s.Options, option) }

func timeOf(name string) time.Duration { return time.Duration(table.Times[name]) * time.Millisecond }

var errWork = errors.New("the work fails")

func TestScenarios(t *testing.T) {
	t.Parallel()
	text, err := os.ReadFile("../../testing/scenarios/table.json")
	is(t, err, nil)
	is(t, json.Unmarshal(text, &table), nil)
	nodes := startCluster(t, 3)
	proxy := nodes.startProxy(t)
	var all sync.WaitGroup
	for _, s := range table.Scenarios {
		if len(s.Conversions) > 0 || s.Kind == "upgradable" {
			continue
		}
		name := strings.Join(slices.Concat([]string{s.Kind}, s.Options, []string{s.Ending}), "-")
		if s.Kind != "lock" && s.Kind != "keys" {
			// Only a mutex has a minimum hold. The rest of the scenario applies.
			s.Options, s.Stays = slices.DeleteFunc(s.Options, func(it string) bool { return it == "minHold" }), false
		}
		p := play{scenario: s, cluster: nodes, proxy: proxy, keys: []string{name, name + "+"}[:table.Kinds[s.Kind].Keys]}
		all.Go(func() { t.Run(name, p.run) })
	}
	all.Wait()
}

type play struct {
	scenario
	*cluster
	proxy, own *server
	rival      *everlock.Client
	keys       []string
}

func (p *play) options(wait time.Duration) []everlock.Option {
	lease, maxHold := "shortLease", "longMaxHold"
	switch p.Ending {
	case "release", "error", "abort":
		lease = "longLease"
	case "overrun":
		maxHold = "shortMaxHold"
	}
	options := table.Kinds[p.Kind].Request.options()
	for name, option := range map[string]everlock.Option{
		"minHold": everlock.MinHold(timeOf("minHold")),
		"maxHold": everlock.MaxHold(timeOf(maxHold)),
		"fifo":    everlock.FIFO(),
		"note":    everlock.Note("a note"),
	} {
		if p.has(name) {
			options = append(options, option)
		}
	}
	return append(options, everlock.Also(p.keys[1:]...), everlock.Lease(timeOf(lease)), everlock.Wait(wait))
}

func (p *play) run(t *testing.T) {
	p.rival, p.own = connect(t, p.proxy.url()), p.proxy
	if p.Ending == "restart" {
		p.own = p.startProxy(t)
	}
	client, name := connect(t, p.own.url()), p.keys[0]
	ctx, abort := context.WithCancel(t.Context())
	defer abort()
	var first *everlock.Lock
	if p.Refused == nil && (p.has("wait") || p.has("fifo")) {
		left := make(chan bool)
		first = p.holdFirst(t, client, left)
		defer func() { <-left }()
	}
	err := client.Do(ctx, name, func(ctx context.Context, _ uint64) error {
		if first != nil && first.Remaining() > 0 {
			t.Fatal("the request has not waited")
		}
		return p.work(ctx, t, abort)
	}, p.options(patience)...)
	switch {
	case p.Refused != nil:
		if is(t, err, everlock.ErrInvalid); !strings.Contains(strings.ToLower(err.Error()), p.Refused.Message) {
			t.Fatal(err)
		}
	case p.Lost:
		is(t, err, everlock.ErrLost)
	default:
		is(t, err, map[string]error{"error": errWork, "abort": context.Canceled}[p.Ending])
	}
	if !p.Stays {
		is(t, take(t, p.rival, name, everlock.Also(p.keys[1:]...)).Unlock(ctx), nil)
	} else if found := p.proxy.ask(t, "status", name); found.Remaining <= table.Times["longLease"] {
		t.Fatal("the lock does not stay:", found)
	}
}

// holdFirst lets a rival hold the last key until the client waits.
func (p *play) holdFirst(t *testing.T, client *everlock.Client, left chan<- bool) *everlock.Lock {
	first := take(t, p.rival, p.keys[len(p.keys)-1], everlock.Lease(timeOf("longLease")))
	if p.has("wait") {
		_, err := client.Lock(t.Context(), p.keys[0], p.options(timeOf("shortWait"))...)
		is(t, err, everlock.ErrHeld)
	}
	leave := func(t *testing.T) {
		if p.has("fifo") {
			eventually(t, "it is in the queue", func() bool { return p.proxy.ask(t, "status", p.keys[0]).QueueLength == 1 })
		}
		time.Sleep(timeOf("shortWait"))
		is(t, first.Unlock(t.Context()), nil)
	}
	go func() { left <- t.Run("rival", leave) }()
	return first
}

func (p *play) work(ctx context.Context, t *testing.T, abort func()) error {
	if p.Ending != "overrun" {
		p.check(t)
	}
	switch p.Ending {
	case "error":
		return errWork
	case "abort":
		abort()
		return ctx.Err()
	case "revoke":
		p.proxy.ask(t, "revoke", p.keys[0])
	case "loss":
		// A renewal between two deletions restores the key.
		eventually(t, "the loss is noticed", func() bool {
			for _, node := range p.nodes {
				node.redis(t, "DEL", "Evermind:anonymous:"+p.keys[len(p.keys)-1])
			}
			time.Sleep(timeOf("shortLease") / 5)
			return ctx.Err() != nil
		})
	case "restart":
		p.own.kill()
		p.own.start(t)
		time.Sleep(timeOf("shortLease"))
		p.check(t)
	}
	eventually(t, "the signal is right", func() bool { return errors.Is(context.Cause(ctx), everlock.ErrLost) == p.Lost })
	return nil
}

func (p *play) check(t *testing.T) {
	kind := table.Kinds[p.Kind]
	for _, key := range p.keys {
		_, err := p.rival.TryLock(t.Context(), key, kind.Refuses.options()...)
		is(t, err, everlock.ErrHeld)
		if kind.Admits != nil {
			is(t, take(t, p.rival, key, kind.Admits.options()...).Unlock(t.Context()), nil)
		}
		found := p.proxy.ask(t, "status", key)
		isNoted := func(it holder) bool { return it.Note == "a note" }
		if slices.ContainsFunc(append(found.Holders, found.holder), isNoted) != p.has("note") {
			t.Fatal("the note is wrong:", found)
		}
	}
}
