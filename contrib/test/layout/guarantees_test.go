//go:build lint

package layout

import (
	"os/exec"
	"regexp"
	"strings"
	"testing"
)

func TestEachGuaranteeIsCitedByCodeAndTests(t *testing.T) {
	rules := regexp.MustCompile(`(?m)^### (R\d+) `).FindAllStringSubmatch(readPage(t, manualDir+"/internals/guarantees.md"), -1)
	if len(rules) < 55 {
		t.Fatalf("only %d rules were found", len(rules))
	}

	for kind, paths := range map[string][]string{
		"code": {"*.go", ":!*_test.go", ":!contrib", ":!*/storetest/*"},
		"test": {"*_test.go", "*.txtar", "*/storetest/*"},
	} {
		cited, err := exec.Command("git", append([]string{"-C", "../../..", "grep", "-howE", "R[0-9]+", "--"}, paths...)...).Output()
		if err != nil {
			t.Fatal(err)
		}
		for _, rule := range rules {
			if !strings.Contains(string(cited), rule[1]+"\n") {
				t.Errorf("no %s cites %s", kind, rule[1])
			}
		}
	}
}

func TestEachTestInGuaranteesExists(t *testing.T) {
	declared, err := exec.Command("git", "-C", "../../..", "grep", "-hoE", `^func (Test|Fuzz)\w+`, "--", "*_test.go").Output()
	if err != nil {
		t.Fatal(err)
	}

	cited := regexp.MustCompile("`((?:Test|Fuzz)\\w+)").FindAllStringSubmatch(readPage(t, manualDir+"/internals/guarantees.md"), -1)
	if len(cited) < 150 {
		t.Fatalf("only %d tests were found", len(cited))
	}
	for _, name := range cited {
		if !strings.Contains(string(declared), "func "+name[1]+"\n") {
			t.Errorf("guarantees.md cites %s, which does not exist", name[1])
		}
	}
}
