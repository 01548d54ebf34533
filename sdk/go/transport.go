package everlock

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"strconv"
	"strings"
	"time"
)

const (
	// A response must arrive within this time, besides the wait for the lock.
	responseTimeout  = 10 * time.Second
	maxResponseBytes = 8 << 20 // The status of 10,000 readers fits.
	// The bounds of renewWithin, in milliseconds. The upper one is a year, and stands for no limit.
	minRenewWithin, maxRenewWithin = 100, 365 * 24 * 3600 * 1000
)

// request has the fields of all requests. Times are in milliseconds.
type request struct {
	Key            string   `json:"key"`
	UUID           string   `json:"uuid,omitempty"`
	Also           []string `json:"also,omitempty"`
	Permits        int      `json:"permits,omitempty"`
	Take           int      `json:"take,omitempty"`
	Shared         bool     `json:"shared,omitempty"`
	Lease          int64    `json:"lease,omitempty"`
	LeaseUpTo      int64    `json:"leaseUpTo,omitempty"`
	MinHold        int64    `json:"minHold,omitempty"`
	Wait           *int64   `json:"wait,omitempty"`
	FIFO           bool     `json:"fifo,omitempty"`
	KeepPlace      bool     `json:"keepPlace,omitempty"`
	Place          string   `json:"place,omitempty"`
	KeepPrecedence bool     `json:"keepPrecedence,omitempty"`
	Precedence     string   `json:"precedence,omitempty"`
	ValidFor       int64    `json:"validFor,omitempty"`
	Receipt        string   `json:"receipt,omitempty"`
	Period         int64    `json:"period,omitempty"`
	Retries        int      `json:"retries,omitempty"`
	Standby        bool     `json:"standby,omitempty"`
	Outcome        string   `json:"outcome,omitempty"`
	Reason         string   `json:"reason,omitempty"`
}

// held returns the fields that name the lock in an extension or a release.
func (r *request) held() request {
	return request{Key: r.Key, UUID: r.UUID, Also: r.Also, Permits: r.Permits, Shared: r.Shared, MinHold: r.MinHold}
}

// grantConfig has the fields of a grant's config that the client reads.
type grantConfig struct {
	UUID    string `json:"uuid"`
	Lease   int64  `json:"lease"`
	MinHold int64  `json:"minHold"`
	Period  int64  `json:"period"`
}

type body struct {
	statusBody
	Acquired      bool              `json:"acquired"`
	Extended      bool              `json:"extended"`
	Released      bool              `json:"released"`
	Code          string            `json:"code"`
	Message       string            `json:"message"`
	Config        grantConfig       `json:"config"`
	FencingToken  uint64            `json:"fencingToken"`
	FencingTokens map[string]uint64 `json:"fencingTokens"`
	Permit        int               `json:"permit"`
	PermitNumbers []int             `json:"permitNumbers"`
	Validity      *int64            `json:"validity"`
	RenewalLease  int64             `json:"renewalLease"`
	Receipt       string            `json:"receipt"`
	RenewWithin   any               `json:"renewWithin"` // A value of another type must not spoil a success.
	Place         string            `json:"place"`
	Precedence    string            `json:"precedence"`
	MaxWait       *int64            `json:"maxWait"`
	MaxLease      int64             `json:"maxLease"`
	Holder        string            `json:"holder"`
	LeaseLeft     int64             `json:"retryAfter"`
	MinHoldLost   bool              `json:"minHoldLost"`
	AskAgainIn    *int64            `json:"askAgainIn"`
	Standby       bool              `json:"standby"`
}

// confirms reports whether the body says that this very request has succeeded.
func (b *body) confirms(operation, uuid string) bool {
	switch operation {
	case "acquire":
		return b.Acquired && b.Validity != nil && b.FencingToken > 0 && b.Config.UUID == uuid
	case "extend":
		return b.Extended && b.Validity != nil
	case "status":
		return b.Locked != nil
	}
	return b.Released
}

// renewWithin returns the longest time between the starts of two renewals. A node with a short pause limits it.
func (b *body) renewWithin() time.Duration {
	if n, _ := b.RenewWithin.(float64); n > 0 {
		return millis(int64(min(max(n, minRenewWithin), maxRenewWithin)))
	}
	return millis(maxRenewWithin)
}

// reply is the outcome of one request.
type reply struct {
	body
	err        error // nil only after a success
	status     int   // 0 without a response
	retryAfter time.Duration
	validUntil time.Time
	// grantedAt is when the proxy has answered, or when the response arrived if a load balancer has removed that time.
	grantedAt time.Time
	// cutAfter is set if a request has waited, and has ended early without an answer, as at the timeout of a gateway.
	cutAfter time.Duration
}

// isUnknown reports whether a request that failed may still take effect.
func (r *reply) isUnknown() bool { return r.err != nil && (r.Code == "" || r.status >= 500) }

func (r *reply) isTransient() bool {
	return r.isUnknown() || r.isThrottled() || r.status == http.StatusRequestTimeout
}

func (r *reply) isThrottled() bool {
	return r.status == http.StatusTooManyRequests && r.Code != "allowance_used"
}

func (r *reply) isGone() bool {
	return r.Code == "not_held" || r.Code == "held_by_another" || r.Code == "not_a_lock" || r.Code == "revoked"
}

// maxLease returns the maximum lease if the proxy has refused a longer one, or else 0.
func (r *reply) maxLease() time.Duration {
	most := r.MaxLease
	if most == 0 {
		// A proxy of 0.10.0 has it only in its message.
		var asked, least int64
		_, err := fmt.Sscanf(r.Message, "lease is %d: it takes a whole number from %d to %d", &asked, &least, &most)
		if err != nil || asked <= most {
			return 0
		}
	}
	if r.Code != "invalid_request" || millis(most) < minLease {
		return 0
	}
	return millis(most)
}

// post sends one request. If the proxy fails, later requests go to the next one.
func (c *Client) post(ctx context.Context, operation string, fields request, timeout time.Duration) *reply {
	c.addRequests(1)
	defer c.addRequests(-1)
	limited, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	index, r, sent := c.current.Load(), new(reply), time.Now()
	url := c.urls[index] + "/lock/" + operation
	switch err := c.exchange(limited, url, c.isSuspect[index].Swap(false), fields, r); {
	case err != nil:
		r.body, r.err = body{}, err
	case r.status == http.StatusOK && r.confirms(operation, fields.UUID):
	case r.status >= 400 && r.Code != "":
		r.err = fmt.Errorf("%s (%s)", r.Message, r.Code)
	default:
		r.body, r.err = body{}, fmt.Errorf("%s answers with status %d, but not as everlock: check URLs", url, r.status)
	}
	isOfGateway := r.err != nil && (r.Code == "" || r.status == http.StatusGatewayTimeout)
	if took := time.Since(sent); isOfGateway && fields.Wait != nil && firstRequest <= took && took < millis(*fields.Wait) {
		r.cutAfter = took
	}
	switch {
	case !r.isUnknown() || ctx.Err() != nil || r.cutAfter > 0 && r.status != 0:
	case limited.Err() != nil:
		c.leave(index)
	default:
		c.avoid(index)
	}
	return r
}

// leave moves on from a proxy that is silent, and from the connections to it. With HTTP/2, all requests share one that
// is never idle. So the next request asks to close it, after which it gets no further ones.
func (c *Client) leave(index int32) {
	c.avoid(index)
	// A proxy that is only slow must not get a new connection for each lock.
	if second := time.Now().Unix(); c.leftAt.Swap(second) != second {
		c.isSuspect[index].Store(true)
		c.http.CloseIdleConnections()
	}
}

// avoid moves on from a proxy, unless another request has done so.
func (c *Client) avoid(index int32) { c.current.CompareAndSwap(index, (index+1)%int32(len(c.urls))) }

func (c *Client) exchange(ctx context.Context, url string, closes bool, fields request, r *reply) error {
	text, err := json.Marshal(fields)
	if err != nil {
		return err
	}
	post, err := http.NewRequestWithContext(ctx, http.MethodPost, url, bytes.NewReader(text))
	if err != nil {
		return err
	}
	post.Close = closes
	post.Header.Set("Content-Type", "application/json")
	if c.apiKey != "" {
		post.Header.Set("Authorization", "Bearer "+c.apiKey)
	}
	sent := time.Now()
	response, err := c.http.Do(post)
	if err != nil {
		return err
	}
	defer response.Body.Close()
	if text, err = io.ReadAll(io.LimitReader(response.Body, maxResponseBytes)); err != nil {
		return err
	}
	r.status = response.StatusCode
	if json.Unmarshal(text, &r.body) != nil {
		r.body = body{}
	}
	if r.Validity != nil {
		// How long the response was under way is unknown, so its arrival does not count.
		handled, isKnown := handledFor(response.Header)
		r.grantedAt = sent.Add(min(handled, time.Since(sent)))
		r.validUntil = r.grantedAt.Add(millis(*r.Validity))
		if !isKnown {
			r.grantedAt = time.Now()
		}
	} else if header := response.Header.Get("Retry-After"); header != "" {
		if seconds, err := strconv.Atoi(header); err == nil {
			r.retryAfter = time.Duration(seconds) * time.Second
		}
	}
	return nil
}

// handledFor returns the time that the proxy took, or 0 if a load balancer has removed it.
func handledFor(header http.Header) (took time.Duration, isKnown bool) {
	for entry := range strings.SplitSeq(strings.Join(header.Values("Server-Timing"), ","), ",") {
		if digits, found := strings.CutPrefix(strings.TrimSpace(entry), "everlock;dur="); found {
			if n, err := strconv.ParseInt(digits, 10, 32); err == nil {
				return millis(n), true
			}
		}
	}
	return 0, false
}

func millis(n int64) time.Duration { return time.Duration(n) * time.Millisecond }

// until also asks the wall clock, since the monotonic one stops while the machine is suspended.
func until(end time.Time) time.Duration {
	now := time.Now()
	return max(min(end.Sub(now), end.Round(0).Sub(now)), 0)
}
