//go:build lint

package layout

import (
	"go/version"
	"os"
	"regexp"
	"testing"
)

// The go command does not switch its toolchain for -modfile, so the tools that make runs must accept the version in go.mod.
func TestToolsNeedNoNewerGo(t *testing.T) {
	needs := func(file string) string {
		text, err := os.ReadFile("../../../" + file)
		found := regexp.MustCompile(`(?m)^go (\S+)$`).FindSubmatch(text)
		if found == nil {
			t.Fatalf("cannot read the Go version of %s: %v", file, err)
		}
		return "go" + string(found[1])
	}

	for _, file := range []string{".ci/tools.mod", "contrib/pack/tools.mod"} {
		if version.Compare(needs(file), needs("go.mod")) > 0 {
			t.Errorf("%s needs %s, but go.mod allows %s", file, needs(file), needs("go.mod"))
		}
	}
}
