package everlock

import (
	"fmt"
	"os"
	"regexp"
	"strings"
)

// NoPrefix is the Prefix of a client that has none on purpose, even if the variable EVERLOCK_PREFIX is set.
const NoPrefix = " "

// Unicode's white space, and the byte order mark.
const whiteSpace = `[\t-\r\x{85}\p{Z}\x{feff}]`

// What a file of settings may leave in a value.
var prefixFlaws = []struct {
	pattern *regexp.Regexp
	cause   string
}{
	{regexp.MustCompile(`(^|` + whiteSpace + `)#`), "has a comment"},
	{regexp.MustCompile(`^` + whiteSpace + `|` + whiteSpace + `$`), "begins or ends with white space"},
	{regexp.MustCompile(`(?s)^(".*"|'.*')$`), "is in quotes"},
}

// prefixOf returns the text before each name. It neither corrects a prefix nor follows the variable, since either would
// split locks that are in use.
func prefixOf(setting string) (string, error) {
	if setting == "" {
		return "", checkPrefixVariable()
	}
	if strings.TrimSpace(setting) == "" {
		return "", nil
	}
	if flaw := flawOfPrefix(setting); flaw != "" {
		return "", invalid("the prefix %q %s. To keep the locks that it has had so far, set Prefix to NoPrefix and write "+
			"%q at the start of each name. To correct it instead, first stop all clients that have it, and wait until "+
			"their leases have ended", setting, flaw, setting+":")
	}
	return setting + ":", nil
}

func checkPrefixVariable() error {
	variable := os.Getenv("EVERLOCK_PREFIX")
	if strings.TrimSpace(variable) == "" {
		return nil
	}
	change := fmt.Sprintf("set Prefix to %q", variable)
	if flaw := flawOfPrefix(variable); flaw != "" {
		change = fmt.Sprintf("correct the variable, which %s, and set Prefix to its value", flaw)
	}
	return invalid("EVERLOCK_PREFIX is set, but this client does not follow it, so it would share no lock with clients "+
		"that do. To keep its locks, set Prefix to NoPrefix. To share theirs, first stop all clients that run like "+
		"this one, wait until their leases have ended, and then %s", change)
}

func flawOfPrefix(prefix string) string {
	for _, flaw := range prefixFlaws {
		if flaw.pattern.MatchString(prefix) {
			return flaw.cause
		}
	}
	return ""
}
