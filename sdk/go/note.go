package everlock

import (
	"cmp"
	"os"
	"strconv"
	"strings"
	"sync"
)

// processNote is the note of a lock without the option [Note].
var processNote = sync.OnceValue(func() string {
	host, _ := os.Hostname() // It is empty after an error.
	return noteOf(host, os.Getpid())
})

// noteOf shortens only the host, and leaves no part of a character.
func noteOf(host string, pid int) string {
	end := " pid " + strconv.Itoa(pid)
	host = host[:min(len(host), maxNoteBytes-len(end))]
	return cmp.Or(strings.ToValidUTF8(host, ""), "unknown") + end
}
