package file_test

import (
	"strings"
	"testing"

	"fleet.example/fleet/contrib/test/inprocess"
)

func TestOutputWithAgentsMatchesGoldenFiles(t *testing.T) {
	inprocess.GoldenWithAgents(t, map[string]string{
		"file-ls":         "file ls web-1:",
		"file-ls-json":    "file ls web-1:x --json",
		"file-ls-jsonl":   "file ls web-1:x --jsonl",
		"file-ls-one":     "file ls web-1:notes.txt --json",
		"file-ls-cut":     "file ls web-1:cut",
		"file-no-path":    "file cat web-1",
		"file-none":       "file",
		"file-write-help": "file write --help",
		"file-watch":      "file watch web-1:",
		"file-watch-json": "file watch web-1: --json --from t",
		"file-watch-help": "file watch --help",
		"cp-help":         "cp --help",
		"cp-here":         "cp a ./b:c",
	})
}

func TestHintToRemoveDirectoryKeepsFlags(t *testing.T) {
	agents := inprocess.NewAgents(t)
	_, said, _ := agents.Run("file", "rm", "--if-match", "0a1b", "--plane", agents.URL, "web-1:x")
	if want := "fleet file rm -r --if-match 0a1b --plane " + agents.URL + " web-1:x\n"; !strings.HasSuffix(said, want) {
		t.Errorf("got %q, want the hint %q", said, want)
	}
}
