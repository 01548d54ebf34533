package everlock

import (
	"context"
	"fmt"
	"time"
	"unicode/utf8"
)

const maxOwnerBytes = 128

// Manual has the calls for a mutex that one process takes and another releases. Nothing renews such a lock, and nothing
// tells its holder of a loss.
type Manual struct{ client *Client }

// A ManualGrant is the result of [Manual.Acquire].
type ManualGrant struct {
	// Owner is new for each acquisition. Whoever knows it can extend and release the lock.
	Owner string
	// Token is the fencing token, which is higher for each later holder.
	Token uint64
	// Validity is how long the lock lasts, from the return of the call.
	Validity time.Duration

	_ struct{} // Later releases may add fields.
}

// Manual returns the calls for locks that another process releases.
func (c *Client) Manual() Manual { return Manual{c} }

// Acquire waits for a mutex, which then lasts for the lease. It takes the options [Wait], [FIFO] and [Note].
func (m Manual) Acquire(ctx context.Context, name string, lease time.Duration, options ...Option) (ManualGrant, error) {
	w, err := m.newWish(name, lease, options)
	if err != nil {
		return ManualGrant{}, err
	}
	if fake := m.client.fake; fake != nil {
		return fake.acquireManually(ctx, m.client, w)
	}
	grant, err := m.client.acquire(ctx, w)
	if err != nil {
		return ManualGrant{}, err
	}
	m.warnOfShortPause(w, grant)
	return ManualGrant{Owner: w.UUID, Token: grant.FencingToken, Validity: until(grant.validUntil)}, nil
}

// Extend makes the lock last for at least the lease from now, and returns its validity. It returns [ErrLost] if this
// owner does not hold the lock. After [ErrUnavailable], only the earlier validity is certain.
func (m Manual) Extend(ctx context.Context, name, owner string, lease time.Duration) (time.Duration, error) {
	w, err := m.heldBy(name, owner, lease)
	if err != nil {
		return 0, err
	}
	if fake := m.client.fake; fake != nil {
		return fake.extendManually(ctx, w)
	}
	fields, proxies := w.held(), len(m.client.urls)
	fields.Lease = w.Lease
	// The proxies share one timeout. Each gets a request, and one gets a second: its connection may have been stale.
	for untried, end := proxies, time.Now().Add(responseTimeout); ; untried-- {
		r := m.client.post(ctx, "extend", fields, time.Until(end)/time.Duration(max(untried, 1)))
		switch validity := until(r.validUntil); {
		case r.err == nil && validity > 0:
			m.warnOfShortPause(w, r)
			return validity, nil
		case r.err == nil:
			return 0, fmt.Errorf("%w: %q: the response took longer than the lease: choose a longer one", ErrUnavailable, w.Key)
		case ctx.Err() != nil:
			return 0, ctx.Err()
		case r.maxLease() > 0:
			return 0, manualLeaseTooLong(w, r)
		case r.isGone():
			return 0, fmt.Errorf("%w: %q: %v", ErrLost, w.Key, r.err)
		case !r.isUnknown() || untried == 0 || time.Until(end) < minLease:
			return 0, fmt.Errorf("%w: %q: %v", kindOf(r), w.Key, r.err)
		}
	}
}

// Release frees the lock within about ten seconds, also if ctx is cancelled. It returns [ErrLost] if this owner does
// not hold the lock. After [ErrUnavailable], the lock ends with its lease unless you repeat the call.
func (m Manual) Release(ctx context.Context, name, owner string) error {
	w, err := m.heldBy(name, owner, defaultLease)
	if err != nil {
		return err
	}
	if fake := m.client.fake; fake != nil {
		return fake.releaseManually(w)
	}
	return m.client.release(context.WithoutCancel(ctx), w.held(), releaseWithin)
}

func (m Manual) newWish(name string, lease time.Duration, options []Option) (*wish, error) {
	if m.client == nil {
		return nil, invalid("the Manual is a zero value: get it from Client.Manual")
	}
	w, err := m.client.newWish(name, append([]Option{Lease(lease)}, options...))
	if err != nil {
		return nil, err
	}
	isMutex := !w.isSemaphore && !w.Shared && len(w.Also) == 0
	if !isMutex || w.lease != lease || w.minHold != 0 || w.maxHold != forever || w.hasTimeLimit {
		return nil, invalid("a manual lock takes only the options Wait, FIFO and Note")
	}
	w.isManual = true
	return w, nil
}

func (m Manual) heldBy(name, owner string, lease time.Duration) (*wish, error) {
	w, err := m.newWish(name, lease, nil)
	if err != nil {
		return nil, err
	}
	if owner == "" || len(owner) > maxOwnerBytes || !utf8.ValidString(owner) {
		return nil, invalid("owner must be 1 to %d bytes of UTF-8", maxOwnerBytes)
	}
	w.UUID = owner
	return w, nil
}

// manualLeaseTooLong replaces the advice of the proxy, which says that a lease need not cover the work.
func manualLeaseTooLong(w *wish, r *reply) error {
	return invalid("%q: the lease is %v, but the maximum lease is %v. Nothing renews a manual lock, so ask for at most "+
		"the maximum, and call Extend before it ends", w.Key, w.lease, r.maxLease())
}

func (m Manual) warnOfShortPause(w *wish, r *reply) {
	if r.renewWithin() < millis(maxRenewWithin) && !m.client.hasWarnedOfPause.Swap(true) {
		m.client.warn(w.Key, "the server has a short pause, and nothing renews a manual lock. If the server loses its "+
			"data, the lock can get a second holder. Remove pause from the server's URL, or use a lock that is renewed")
	}
}
