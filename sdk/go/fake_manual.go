package everlock

import (
	"context"
	"errors"
	"fmt"
	"time"
)

func (f *Fake) acquireManually(ctx context.Context, c *Client, w *wish) (ManualGrant, error) {
	lock, err := f.lock(ctx, c, w)
	if err != nil {
		return ManualGrant{}, err
	}
	return ManualGrant{Owner: w.UUID, Token: lock.Token(), Validity: w.lease}, nil
}

func (f *Fake) extendManually(ctx context.Context, w *wish) (validity time.Duration, err error) {
	if err := errors.Join(ctx.Err(), w.checkAsProxy()); err != nil {
		return 0, err
	}
	err = f.changeManual(w, func(h *fakeHolder) {
		validity = max(time.Until(h.staysUntil), w.lease)
		h.staysUntil = time.Now().Add(validity)
	})
	return validity, err
}

func (f *Fake) releaseManually(w *wish) error {
	return f.changeManual(w, func(h *fakeHolder) { h.staysUntil = h.since })
}

func (f *Fake) changeManual(w *wish, change func(*fakeHolder)) error {
	f.mu.Lock()
	defer f.mu.Unlock()
	if err := f.admit(w.Key); err != nil {
		return err
	}
	for _, h := range f.holdersOf(w.Key) {
		if h.wish.UUID == w.UUID {
			change(h)
			f.wake()
			return nil
		}
	}
	return fmt.Errorf("%w: %q: this owner does not hold the lock", ErrLost, w.Key)
}
