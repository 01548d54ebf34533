package everlock

import (
	"sync"
	"time"
)

// A closed client that is still in use must not get a new connection for each request.
const linger = 2 * time.Second

// usage knows the locks and requests of a client, so that a closed one ends its connections after the last of them.
// Its mutex is locked after that of a Lock.
type usage struct {
	mu        sync.Mutex
	locks     map[*Lock]bool // The value says whether Close has warned of the lock.
	requests  int
	closings  int
	lingering *time.Timer
}

// Close warns of each lock that is still held, and waits some seconds for the clean-up after cancelled acquires. It
// releases no lock, and ends neither renewals nor waits, since their work may still run.
//
// It closes the idle connections, and does so again after the last lock. The client remains usable.
func (c *Client) Close() {
	for _, name := range c.usage.close() {
		c.warnOfHeld(name)
	}
	for done, last := range c.undos.Range {
		last.(*time.Timer).Stop()
		<-done.(chan struct{})
		c.undos.Delete(done)
	}
	c.backlog.clear()
	c.http.CloseIdleConnections()
}

// close returns the names of the held locks that have had no warning.
func (u *usage) close() (names []string) {
	u.mu.Lock()
	defer u.mu.Unlock()
	u.closings++
	for l, hasWarned := range u.locks {
		if !hasWarned && l.ctx.Err() == nil {
			u.locks[l], names = true, append(names, l.wish.Key)
		}
	}
	return names
}

func (u *usage) timesClosed() int {
	u.mu.Lock()
	defer u.mu.Unlock()
	return u.closings
}

func (u *usage) isOver() bool { return u.closings > 0 && len(u.locks) == 0 && u.requests == 0 }

func (c *Client) warnOfHeld(name string) {
	c.warn(name, "the client is closed, but this lock is still held. It is renewed until it is unlocked or the "+
		"process ends, since its work may still run. Unlock it before you close the client")
}

// remember warns at once if the client has been closed while it waited for this lock.
func (c *Client) remember(l *Lock, closingsBefore int) {
	u := &c.usage
	u.mu.Lock()
	// A lock ends its context before it calls forget.
	isHeld := l.ctx.Err() == nil
	warns := isHeld && u.closings != closingsBefore
	if isHeld {
		if u.locks == nil {
			u.locks = map[*Lock]bool{}
		}
		u.locks[l] = warns
	}
	u.mu.Unlock()
	if warns {
		c.warnOfHeld(l.wish.Key)
	}
}

func (c *Client) forget(l *Lock) {
	c.usage.mu.Lock()
	defer c.usage.mu.Unlock()
	delete(c.usage.locks, l)
	c.lingerIfOver()
}

func (c *Client) addRequests(count int) {
	c.usage.mu.Lock()
	defer c.usage.mu.Unlock()
	c.usage.requests += count
	c.lingerIfOver()
}

// lingerIfOver needs the mutex of the usage.
func (c *Client) lingerIfOver() {
	u := &c.usage
	if u.lingering != nil {
		u.lingering.Stop()
	}
	if u.isOver() && c.fake == nil {
		u.lingering = time.AfterFunc(linger, c.http.CloseIdleConnections)
	}
}
