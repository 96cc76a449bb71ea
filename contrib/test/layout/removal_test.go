//go:build lint

package layout

import (
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

// Both os.RemoveAll and rm -r empty whatever is mounted below the tree.
func TestProgramsRemoveTreesOnlyWithRmtree(t *testing.T) {
	removal := regexp.MustCompile(`\.RemoveAll\(|\brm -(rf|fr|Rf|r --|r ")`)
	for _, p := range ours(t) {
		if below(strings.TrimPrefix(p.ImportPath, module), "contrib", "core/system/rmtree") {
			continue
		}

		files, _ := filepath.Glob(filepath.Join(p.Dir, "*.go"))
		scripts, _ := filepath.Glob(filepath.Join(p.Dir, "*.sh"))
		for _, file := range append(files, scripts...) {
			if strings.HasSuffix(file, "_test.go") {
				continue
			}
			text, err := os.ReadFile(file)
			if err != nil {
				t.Fatal(err)
			}
			if found := removal.Find(text); found != nil {
				t.Errorf("%s has %q; use core/system/rmtree, which stops at mount points", file, found)
			}
		}
	}
}
