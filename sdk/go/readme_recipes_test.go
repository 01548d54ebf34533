package everlock_test

import (
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

func TestTheReadmeMovesATimeLimitAndPassesALockOn(t *testing.T) {
	t.Parallel()
	readme, err := os.ReadFile("README.md")
	is(t, err, nil)
	recipes := `package main; import ("context"; "errors"; "time"; "everlock");`
	for _, block := range regexp.MustCompile("(?s)```go\n(func (?:importAll|enqueueExport).*?)```").FindAllSubmatch(readme, -1) {
		recipes += string(block[1])
	}
	folder := t.TempDir()
	is(t, os.WriteFile(filepath.Join(folder, "recipes_test.go"), []byte(recipes), 0o600), nil)
	script := `cp testdata/progress_test.go "$0"; cd "$0"; go mod init app;
		go mod edit -require everlock@v0.0.0 -replace everlock="$OLDPWD"; go test -v`
	output, err := exec.Command("sh", "-ec", script, folder).CombinedOutput()
	if err != nil || strings.Count(string(output), "--- PASS") != 2 {
		t.Fatal(err, string(output))
	}
}
