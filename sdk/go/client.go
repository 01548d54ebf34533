// Package everlock takes distributed locks with fencing tokens through everlock's HTTP proxy.
package everlock

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"net/url"
	"strings"
	"sync"
	"sync/atomic"
	"time"
)

// Test for these with [errors.Is].
var (
	// ErrHeld means that others held the lock until the wait ended. A [HeldError] tells who.
	ErrHeld = errors.New("everlock: the lock is busy")
	// ErrUnavailable means that no proxy could serve the request. A later one may succeed.
	ErrUnavailable = errors.New("everlock: unavailable")
	// ErrLost means that a lock ended before its release, so another holder may have worked at the same time.
	ErrLost = errors.New("everlock: the lock is lost")
	// ErrTimeLimit comes together with ErrLost if the lock has ended at its [TimeLimit].
	ErrTimeLimit = errors.New("it has reached its time limit")
	// ErrInvalid means that an argument or the API key is wrong. A repetition would fail, too.
	ErrInvalid = errors.New("everlock: invalid request")
)

func invalid(format string, values ...any) error {
	return fmt.Errorf("%w: %s", ErrInvalid, fmt.Sprintf(format, values...))
}

// Config has the settings of a [Client].
type Config struct {
	// URLs are proxies or load balancers of one deployment. The client uses one until it fails.
	URLs []string
	// APIKey is needed if the proxies require one.
	APIKey string
	// Prefix goes before each name, with a colon: "staging" locks "staging:report". A blank one adds nothing. A new
	// prefix changes all locks, so stop the clients with the old one first. [New] refuses white space at its ends, quotes
	// around it and a # comment. If the variable EVERLOCK_PREFIX is set, it needs a prefix or [NoPrefix].
	Prefix string
	// NoProcessNote turns off the default of [Note], so that the status does not show this host and process.
	NoProcessNote bool
	// Transport is optional, for example for your own certificates.
	Transport http.RoundTripper
	// Logger gets the warnings. The default is [slog.Default].
	Logger *slog.Logger
	// OnEvent is optional, and gets the end of each wait and each hold, for metrics and traces. It runs in the goroutine
	// that waits or unlocks, so a slow one delays no renewal. Its context has the values of the wait's, and never ends.
	// A panic is logged. Manual locks have no events, and neither have locks that the hook takes.
	OnEvent func(ctx context.Context, event LockEvent)

	_ struct{} // Later releases may add fields.
}

// A Client takes locks. Any number of goroutines may share it.
type Client struct {
	urls    []string
	current atomic.Int32
	apiKey  string
	prefix  string // It is empty, or ends with a colon.
	note    string // The default of Note.
	http    http.Client
	// undos has a channel for each undo, which is closed after its second release, with the timer of the third.
	undos sync.Map
	// isSuspect says for each proxy whether its connection may have gone silent.
	isSuspect []atomic.Bool
	leftAt    atomic.Int64
	backlog   backlog
	usage     usage
	logger    *slog.Logger
	onEvent   func(context.Context, LockEvent)
	// hasWarnedOfPause says that a manual lock has met a short pause.
	hasWarnedOfPause atomic.Bool
	// fake replaces the proxies, if it is set.
	fake *Fake
}

// New checks the settings. It sends no request.
func New(config Config) (*Client, error) {
	c := &Client{apiKey: strings.TrimSpace(config.APIKey), logger: config.Logger, onEvent: config.OnEvent}
	c.isSuspect = make([]atomic.Bool, len(config.URLs))
	if len(config.URLs) == 0 {
		return nil, invalid("URLs is empty: give the URL of a proxy, such as http://127.0.0.1:8080")
	}
	for i, text := range config.URLs {
		text = strings.TrimRight(strings.TrimSpace(text), "/")
		u, err := url.Parse(text)
		if err != nil || u.Scheme != "http" && u.Scheme != "https" || u.Host == "" || strings.ContainsAny(text, "@?#,") {
			// The text may contain a password.
			return nil, invalid("URLs[%d] must be the http or https URL of one proxy, without user or query", i)
		}
		c.urls = append(c.urls, text)
	}
	if strings.ContainsFunc(c.apiKey, func(r rune) bool { return r <= ' ' || r > '~' }) {
		return nil, invalid("APIKey must have only visible ASCII characters")
	}
	prefix, err := prefixOf(config.Prefix)
	if err != nil {
		return nil, err
	}
	c.prefix = prefix
	if !config.NoProcessNote {
		c.note = processNote()
	}
	c.http.Transport = config.Transport
	if config.Transport == nil {
		c.http.Transport = &http.Transport{
			Proxy:               http.ProxyFromEnvironment,
			MaxIdleConnsPerHost: 256,
			IdleConnTimeout:     20 * time.Second,
			TLSHandshakeTimeout: responseTimeout,
			// The responses are too short to compress, and the offer costs each request a map of headers.
			DisableCompression: true,
		}
	}
	// The API key must not follow a redirect.
	c.http.CheckRedirect = func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse }
	return c, nil
}

// String leaves out the API key.
func (c *Client) String() string { return fmt.Sprint("everlock.Client", c.urls) }

func (c *Client) warn(name, message string, more ...any) {
	cmp.Or(c.logger, slog.Default()).With("lock", name).Warn("everlock: "+message, more...)
}

// Lock waits for a lock, which is then renewed until [Lock.Unlock]. The context limits only the wait.
func (c *Client) Lock(ctx context.Context, name string, options ...Option) (*Lock, error) {
	wish, err := c.newWish(name, options)
	if err != nil {
		return nil, err
	}
	closings, watch := c.usage.timesClosed(), c.newStopwatch(ctx, wish)
	lock, err := c.obtain(ctx, wish)
	if err != nil {
		watch.endWait(nil, err)
		return nil, err
	}
	// The hook or the logger may end this goroutine, as t.Fatal does. Nobody could release the lock then.
	isHandedOver := false
	defer func() {
		if !isHandedOver {
			lock.isUnused.Store(true)
			_ = lock.Unlock(ctx)
		}
	}()
	lock.watch = watch
	c.remember(lock, closings)
	watch.endWait(lock, nil)
	isHandedOver = true
	return lock, nil
}

func (c *Client) obtain(ctx context.Context, wish *wish) (*Lock, error) {
	if c.fake != nil && wish.isJob {
		return c.fake.startRun(ctx, c, wish)
	}
	if c.fake != nil {
		return c.fake.lock(ctx, c, wish)
	}
	wish.boundLease()
	grant, err := c.acquire(ctx, wish)
	if err != nil {
		return nil, err
	}
	return newLock(ctx, c, wish, grant), nil
}

// TryLock is like [Client.Lock], but returns [ErrHeld] at once if others have the lock.
func (c *Client) TryLock(ctx context.Context, name string, options ...Option) (*Lock, error) {
	return c.Lock(ctx, name, append([]Option{Wait(0)}, options...)...)
}

// Do runs work under a lock, and releases that also after a panic. The context of the work ends with ctx, or with the
// loss of the lock. The result is the error of the work, joined with [ErrLost] after a loss. Another failure of the
// release is logged.
func (c *Client) Do(
	ctx context.Context, name string, work func(ctx context.Context, token uint64) error, options ...Option,
) error {
	lock, err := c.Lock(ctx, name, options...)
	if err != nil {
		return err
	}
	return c.doUnder(ctx, lock, name, work)
}

func (c *Client) doUnder(ctx context.Context, lock *Lock, name string, work func(context.Context, uint64) error) (err error) {
	defer func() {
		// After any other error, the work was protected to its end.
		if released := lock.Unlock(ctx); errors.Is(released, ErrLost) {
			err = errors.Join(err, released)
		} else if released != nil {
			c.warn(name, "the work is done, but its lock stays", "error", released)
		}
	}()
	both, cancel := context.WithCancelCause(context.WithValue(ctx, enclosing{}, lock))
	defer cancel(nil)
	lock.onLoss(cancel)
	return work(both, lock.Token())
}
