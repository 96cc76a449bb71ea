//go:build lint

package layout

import (
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

func TestEachScriptGuardsADirectory(t *testing.T) {
	table, err := os.ReadFile("../scripts.txt")
	if err != nil {
		t.Fatal(err)
	}

	const scripts = "../../../core/cli/clitest/testdata/script/"
	listed := map[string]bool{}
	for _, row := range regexp.MustCompile(`(?m)^[^#\n].*`).FindAllString(string(table), -1) {
		fields := strings.Fields(row)
		for prefix := range strings.SplitSeq(fields[0], "|") {
			matches, _ := filepath.Glob(scripts + prefix + "*.txtar")
			if len(matches) == 0 {
				t.Errorf("scripts.txt: no script's name begins with %s", prefix)
			}
			for _, script := range matches {
				listed[script] = true
			}
		}

		for _, dir := range fields[1:] {
			if _, err := os.Stat("../../../" + dir); err != nil {
				t.Errorf("scripts.txt: %v", err)
			}
		}
	}

	all, _ := filepath.Glob(scripts + "*.txtar")
	for _, script := range all {
		if !listed[script] {
			t.Errorf("add %s to contrib/test/scripts.txt", filepath.Base(script))
		}
	}
}
