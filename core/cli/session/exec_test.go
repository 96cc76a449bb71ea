package session_test

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"fleet.example/fleet/contrib/test/inprocess"
)

// fleet refuses a file that is too large, because using only a part of it would give the command a different
// environment.
func TestLargeEnvFileIsRefused(t *testing.T) {
	p := inprocess.NewPlane(t)
	file := filepath.Join(t.TempDir(), "vars")
	line := "KEY=" + strings.Repeat("x", 59) + "\n"
	for _, v := range []struct {
		text    string
		refused bool
	}{{strings.Repeat(line, 1<<14), false}, {strings.Repeat(line, 1<<14) + "\n", true}, {"A=" + strings.Repeat("x", 1<<20), true}} {
		if err := os.WriteFile(file, []byte(v.text), 0o600); err != nil {
			t.Fatal(err)
		}
		_, errOut, exit := p.Run("exec", "web-1", "--env-file", file, "--", "true")
		if refused := strings.Contains(errOut, file+": more than 1048576 bytes"); refused != v.refused || refused && exit != 2 {
			t.Errorf("%d bytes: exit %d: %s", len(v.text), exit, errOut)
		}
	}
}
