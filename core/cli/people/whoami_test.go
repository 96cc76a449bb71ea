package people_test

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"fleet.example/fleet/contrib/test/inprocess"
)

func TestHintsCanBePasted(t *testing.T) {
	p := inprocess.NewPlane(t)
	if _, errOut, _ := p.Run("--plane", "https://[::1]:8443", "whoami"); !strings.Contains(errOut, "fleet login 'https://[::1]:8443'") {
		t.Errorf(`Run: got stderr %q, want text containing "fleet login 'https://[::1]:8443'"`, errOut)
	}

	p.Home = filepath.Join(t.TempDir(), "$x")
	state := filepath.Join(p.Home, ".local/state/fleet")
	if err := errors.Join(os.MkdirAll(state, 0o700), os.Chmod(state, 0o755)); err != nil {
		t.Fatal(err)
	}

	if _, errOut, _ := p.Run("whoami"); !strings.Contains(errOut, "chmod 700 '"+state+"'") {
		t.Errorf("whoami: got stderr %q, want a chmod hint with the quoted directory", errOut)
	}
}
