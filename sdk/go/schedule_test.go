package everlock

import (
	"cmp"
	"encoding/json"
	"os"
	"testing"
	"time"
)

// The README of testing/scenarios describes the table. Times are in milliseconds.
type renewalTable struct {
	Renewals []struct {
		Why, After                      string
		Lease, Left, Took, Within, Next int64
	}
	Leases []struct {
		limitedRow
		Reserve int64
		Asks    *int64
	}
	Releases []struct {
		limitedRow
		After *int64
	}
}

type limitedRow struct {
	Why                     string
	Lease, Left, UntilLimit int64
}

func (r limitedRow) times() limited {
	return limited{millis(r.Lease), millis(r.Left), millis(r.UntilLimit)}
}

func TestTheScheduleFollowsTheSharedTable(t *testing.T) {
	var table renewalTable
	text, err := os.ReadFile("../../testing/scenarios/renewals.json")
	if err == nil {
		err = json.Unmarshal(text, &table)
	}
	if err != nil || min(len(table.Renewals), len(table.Leases), len(table.Releases)) == 0 {
		t.Fatal("the table lacks cases:", err)
	}
	check := func(why string, got time.Duration, hasTime bool, want *int64) {
		if hasTime != (want != nil) || hasTime && got != millis(*want) {
			t.Errorf("%s: got %v, %v", why, got, hasTime)
		}
	}
	for _, row := range table.Renewals {
		p := pace{millis(row.Lease), millis(row.Left), millis(row.Took), millis(cmp.Or(row.Within, maxRenewWithin))}
		next, isKnown := map[string]time.Duration{
			"success": p.afterSuccess(), "success at the limit": p.atLimit(), "failure": p.afterFailure(),
			"silence": p.inSilence(false), "awaited silence": p.inSilence(true),
		}[row.After]
		check(row.After+": "+row.Why, next, isKnown, &row.Next)
	}
	for _, row := range table.Leases {
		check(row.Why, row.times().cutLease(millis(row.Reserve)), !row.times().isTooNear(), row.Asks)
	}
	for _, row := range table.Releases {
		delay, isNeeded := row.times().releaseAfter()
		check(row.Why, delay, isNeeded, row.After)
	}
}
