//go:build lint

package layout

import (
	"regexp"
	"strings"
	"testing"

	"fleet.example/fleet/core/cli/helpcodes"
)

func TestCatalogNamesOnlyRealCommands(t *testing.T) {
	var text strings.Builder
	for _, code := range helpcodes.Codes() {
		text.WriteString(code.Remedy)
	}

	for _, schema := range helpcodes.Schemas() {
		text.WriteString(schema.Summary)
	}

	for _, quoted := range regexp.MustCompile("`([^`]+)`").FindAllStringSubmatch(text.String(), -1) {
		name, _, _ := strings.Cut(quoted[1], " -")
		words := strings.Fields(name)
		if programs[words[0]] == nil {
			t.Fatalf("%s is not one of fleet's programs; write other commands without backquotes", words[0])
		}
		page := help(t, words[0], words[1:]...)
		for word := range strings.FieldsSeq(quoted[1]) {
			if strings.HasPrefix(word, "-") && !strings.Contains(page, " "+word) {
				t.Errorf("%s has no flag %s", name, word)
			}
		}
	}
}
