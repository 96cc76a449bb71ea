package steps

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
)

// The file "held" names a version that failed. If that file cannot be read, fleet must not assume that it may install
// the version automatically.
func TestUnreadableHeldVersionIsNotIgnored(t *testing.T) { // R4
	id := strings.Repeat("0a", 32)
	for content, want := range map[string]string{"-": "", id + "\n": id, "": SkippedUnreadable, id[:30]: SkippedUnreadable, "/": SkippedUnreadable} {
		dir := t.TempDir()
		skipped := filepath.Join(dir, "held")
		var err error
		switch content {
		case "-":
		case "/":
			err = os.Mkdir(skipped, 0o700)
		default:
			err = os.WriteFile(skipped, []byte(content), 0o600)
		}
		if err != nil {
			t.Fatal(err)
		}

		cmd := exec.Command("sh", "-c", installationScript, "sh", dir)
		cmd.Stdin = strings.NewReader(id[:32] + "\n")
		out, err := cmd.Output()
		if err != nil {
			t.Fatal(err)
		}

		words := strings.Fields(string(out))
		if f := parseDiskState(words); words[0] != id[:32] || f.SkippedVersion != want {
			t.Errorf("%q: the held version is %q, want %q", content, f.SkippedVersion, want)
		}
	}
}
