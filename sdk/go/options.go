package everlock

import (
	"cmp"
	"crypto/rand"
	"math"
	"slices"
	"time"
	"unicode/utf8"
)

const (
	forever = time.Duration(math.MaxInt64)
	// The lease of a request that names none, unless the proxy raises it.
	defaultLease = 10 * time.Second
	// No deployment allows a longer lease.
	maxLease     = 7 * 24 * time.Hour
	minLease     = 10 * time.Millisecond
	maxNameBytes = 512
	maxNoteBytes = 91
	maxPermits   = 10_000
)

// An Option changes the kind of a lock, or how it is held.
type Option func(*wish)

// wish is what the caller has asked for.
type wish struct {
	request
	lease, wait, minHold, maxHold time.Duration
	note                          string
	isSemaphore, isManual         bool
	timeLimit                     time.Duration
	hasTimeLimit                  bool
	// isLeaseCut says that the acquire asks for the time limit instead of the lease, and hasLease that Lease was given.
	isLeaseCut, hasLease bool
	// chosenLease is the lease of the grant if the proxy has chosen it, and otherwise 0.
	chosenLease time.Duration
	period      time.Duration
	// lacksOutcome says that the caller of a job won't tell how the run has ended.
	isJob, lacksOutcome bool
}

// Lease sets how long the lock outlives a holder that dies. The proxy chooses the default: 30 s on one primary, 60 s
// under Sentinel, and otherwise 10 s, within the limits of the servers.
func Lease(d time.Duration) Option {
	return func(w *wish) { w.lease, w.Lease, w.hasLease = d, d.Milliseconds(), true }
}

// Wait ends the wait with [ErrHeld] after this time. By default, only the context ends it.
func Wait(d time.Duration) Option { return func(w *wish) { w.wait = d } }

// MinHold keeps a mutex for at least this time, even after its release or a crash.
func MinHold(d time.Duration) Option { return func(w *wish) { w.minHold = d } }

// MaxHold ends the renewals after this time, so the lock is lost within one more lease. With the default lease, that
// takes 10 s at most.
func MaxHold(d time.Duration) Option { return func(w *wish) { w.maxHold = d } }

// TimeLimit ends the lock this long after its grant, unless [Lock.SetTimeLimit] moves the limit. The holder gets
// [ErrLost] with [ErrTimeLimit]. The limit may be longer than the maximum lease.
func TimeLimit(d time.Duration) Option {
	return func(w *wish) { w.timeLimit, w.hasTimeLimit = min(d, longestTimeLimit), true }
}

// Note sets a text that the status of the lock shows to others. The default names the host and the process, as in
// "web-1 pid 4242". With an empty text, the lock has no note.
func Note(text string) Option { return func(w *wish) { w.note = text } }

// FIFO makes waiters get the lock in the order of their arrival.
func FIFO() Option { return func(w *wish) { w.FIFO = true } }

// Also adds names to a mutex. It locks all of them or none.
func Also(names ...string) Option { return func(w *wish) { w.Also = append(w.Also, names...) } }

// Permits makes the lock a semaphore with this many permits.
func Permits(n int) Option { return func(w *wish) { w.Permits, w.isSemaphore = n, true } }

// Take sets how many of the [Permits] the holder gets. The default is 1.
func Take(n int) Option { return func(w *wish) { w.Take = n } }

// Shared asks as a reader. Readers hold the lock together, and a mutex of the same name is their writer.
func Shared() Option { return func(w *wish) { w.Shared = true } }

func (c *Client) newWish(name string, options []Option) (*wish, error) {
	if len(c.urls) == 0 && c.fake == nil {
		return nil, invalid("the Client is a zero value: create it with New, or in a test with Fake.Client")
	}
	w := &wish{Key: name, UUID: rand.Text(), Take: 1, lease: defaultLease, wait: forever, maxHold: forever}
	w.note = c.note
	for _, option := range options {
		option(w)
	}
	if err := cmp.Or(w.checkJob(), w.check(c.prefix)); err != nil {
		return nil, err
	}
	w.MinHold = w.minHold.Milliseconds()
	slices.Sort(w.Also)
	w.Also = slices.DeleteFunc(slices.Compact(w.Also), func(other string) bool { return other == name })
	w.Key = c.prefix + name
	for i, other := range w.Also {
		w.Also[i] = c.prefix + other
	}
	if w.Take == 1 {
		w.Take = 0
	}
	if w.note != "" {
		w.UUID += "#" + w.note
	}
	return w, nil
}

func (w *wish) names() []string { return append([]string{w.Key}, w.Also...) }

// boundLease lets the proxy choose the default lease, and makes the acquire ask for no lease beyond the time limit.
func (w *wish) boundLease() {
	if !w.hasLease {
		most := leaseWithin(maxLease, w.maxHold)
		if w.hasTimeLimit {
			most = min(most, w.timeLimit)
		}
		w.LeaseUpTo = most.Milliseconds()
	}
	if w.hasTimeLimit && w.timeLimit < w.lease {
		w.Lease, w.isLeaseCut = w.timeLimit.Milliseconds(), true
	}
}

// followGrant takes over the leases of a grant. A proxy that ignores leaseUpTo sends no renewalLease.
func (w *wish) followGrant(r *reply) {
	w.chosenLease = 0
	if w.isJob {
		w.MinHold = r.Config.MinHold
	}
	if !w.hasLease && r.RenewalLease > 0 {
		w.lease, w.chosenLease = leaseWithin(millis(r.RenewalLease), w.maxHold), millis(r.Config.Lease)
	} else if !w.isLeaseCut {
		w.lease = min(w.lease, cmp.Or(millis(r.Config.Lease), w.lease))
	}
}

// firstLease returns the lease of the grant.
func (w *wish) firstLease() time.Duration {
	switch {
	case w.chosenLease > 0:
		return w.chosenLease
	case w.isLeaseCut:
		return w.timeLimit
	}
	return w.lease
}

// leaseAt returns the lease of a renewal when the lock has been held for this time.
func (w *wish) leaseAt(age time.Duration) time.Duration {
	if w.hasLease {
		return w.lease
	}
	return leaseWithin(w.lease, w.maxHold-age)
}

// leaseWithin shortens a default lease, so that it outlasts the rest of a maximum hold by defaultLease at most.
func leaseWithin(lease, rest time.Duration) time.Duration {
	return min(lease-defaultLease, max(rest, 0)) + defaultLease
}

// lasts returns the longest time for which the lock stays without a release.
func (w *wish) lasts() time.Duration { return max(w.lease, w.minHold, w.period/2) }

func (w *wish) check(prefix string) error {
	isBad := func(name string) bool {
		return name == "" || len(prefix+name) > maxNameBytes || !utf8.ValidString(prefix+name)
	}
	isMutex := !w.isSemaphore && !w.Shared
	switch {
	case isBad(w.Key):
		return invalid("name must be 1 to %d bytes of UTF-8", maxNameBytes-len(prefix))
	case slices.ContainsFunc(w.Also, isBad):
		return invalid("each name of Also must be 1 to %d bytes of UTF-8", maxNameBytes-len(prefix))
	case len(w.note) > maxNoteBytes || !utf8.ValidString(w.note):
		return invalid("Note must be up to %d bytes of UTF-8", maxNoteBytes)
	case w.lease < minLease:
		return invalid("Lease is %v, and must be at least %v", w.lease, minLease)
	case w.wait < 0:
		return invalid("Wait is %v, and must not be negative", w.wait)
	case w.minHold != 0 && w.minHold < time.Millisecond:
		return invalid("MinHold is %v, and must be 0 or at least 1ms", w.minHold)
	case w.maxHold < time.Millisecond:
		return invalid("MaxHold is %v, and must be at least 1ms", w.maxHold)
	case w.isSemaphore && (w.Permits < 1 || w.Permits > maxPermits):
		return invalid("Permits is %d, and must be 1 to %d", w.Permits, maxPermits)
	case w.Take < 1 || w.Take > max(w.Permits, 1):
		return invalid("Take is %d, and must be from 1 to Permits", w.Take)
	case w.isSemaphore && w.Shared:
		return invalid("Permits can't be combined with Shared")
	case w.minHold > 0 && !isMutex:
		return invalid("MinHold can't be combined with Permits or Shared")
	case len(w.Also) > 0 && (w.FIFO || !isMutex):
		return invalid("Also can't be combined with FIFO, Permits or Shared")
	case w.hasTimeLimit && w.timeLimit >= minLease && w.minHold > w.timeLimit:
		return invalid("TimeLimit is %v, and must be at least MinHold, %v", w.timeLimit, w.minHold)
	case w.hasTimeLimit:
		return checkTimeLimit(w.timeLimit, w.maxHold)
	}
	return nil
}
