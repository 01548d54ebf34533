// Reads the page, so that no recipe and no row of a table is without a test.

package switching

import (
	"maps"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"
)

func read(t *testing.T, path string) string {
	text, err := os.ReadFile(path)
	is(t, err, nil)
	return string(text)
}

func page(t *testing.T) string {
	return read(t, "../../../docs/guides/switching.md")
}

func TestThePagePrintsTheseRecipes(t *testing.T) {
	var blocks []string
	for _, found := range regexp.MustCompile("(?s)```go\n(.*?)```").FindAllStringSubmatch(page(t), -1) {
		blocks = append(blocks, found[1])
	}
	_, recipes, _ := strings.Cut(read(t, "recipes_test.go"), "\n)\n\n")
	equal(t, strings.Join(blocks, "\n"), recipes)
}

// eachRow runs one test for each row of the table in a section. The key of a test is its row without backticks.
func eachRow(t *testing.T, heading string, tests map[string]func(*testing.T)) {
	_, section, _ := strings.Cut(page(t), "\n## "+heading+"\n")
	section, _, _ = strings.Cut(section, "\n## ")
	_, table, _ := strings.Cut(section, "|---|---|\n")
	table, _, _ = strings.Cut(table, "\n\n")
	var rows []string
	for line := range strings.Lines(table) {
		rows = append(rows, strings.ReplaceAll(strings.Trim(line, "| \n"), "`", ""))
	}
	equal(t, slices.Sorted(slices.Values(rows)), slices.Sorted(maps.Keys(tests)))
	for row, test := range tests {
		t.Run(row, func(t *testing.T) {
			t.Parallel()
			test(t)
		})
	}
}
