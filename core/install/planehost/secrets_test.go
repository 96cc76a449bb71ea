package planehost

import (
	"cmp"
	"context"
	"os"
	"path/filepath"
	"testing"

	"fleet.example/fleet/core/system/hostshell"
)

// cannedShell gives every script the same output, and counts them.
type cannedShell struct {
	hostshell.Runner
	output  string
	scripts int
}

func (s *cannedShell) Run(context.Context, hostshell.Script) (*hostshell.Result, error) {
	s.scripts++
	return &hostshell.Result{Stdout: []byte(s.output)}, nil
}

func TestKeyLeavesHostOnlyAfterItIsSaved(t *testing.T) { // R6
	for name, c := range map[string]struct {
		onHost, local string
		moves         bool
	}{
		"first run":       {"key", "", true},
		"rerun":           {"key", "key", true},
		"other local key": {"key", "other", false},
		"empty download":  {"", "", false},
	} {
		file := filepath.Join(t.TempDir(), rootKeyFile)
		if c.local != "" {
			if err := os.WriteFile(file, []byte(c.local), 0o600); err != nil {
				t.Fatal(err)
			}
		}

		root := &cannedShell{output: rootKeyFile}
		h := Host{RootShell: root, UserShell: &cannedShell{output: c.onHost}, UserFacts: new(hostshell.Facts)}
		_, err := h.MoveKeysToWorkstation(t.Context(), filepath.Dir(file))
		saved, _ := os.ReadFile(file)

		deleted := root.scripts > 1 // the first script offers the keys
		if (err == nil) != c.moves || deleted != c.moves || string(saved) != cmp.Or(c.local, c.onHost) {
			t.Errorf("%s: saved %q, deleted %t, error %v", name, saved, deleted, err)
		}
	}
}
