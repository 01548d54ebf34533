package everlock

import (
	"strings"
	"testing"
)

func TestTheProcessNoteFitsAndKeepsThePid(t *testing.T) {
	for host, want := range map[string]string{
		"":                       "unknown",
		"web\xff-1":              "web-1",
		strings.Repeat("h", 255): strings.Repeat("h", 82),
		strings.Repeat("€", 30):  strings.Repeat("€", 27),
	} {
		if got := noteOf(host, 4242); got != want+" pid 4242" {
			t.Errorf("the note for %q is %q", host, got)
		}
	}
}
