package ssh

import (
	"errors"
	"os"
	"os/exec"
	"slices"
	"strings"
	"testing"
)

func TestDirectoriesThatOthersCanChangeAreFound(t *testing.T) {
	if strings.ContainsAny(resetRootEnvScript+findWritableDirsScript, "!'\n") {
		t.Error("a login shell could change sudo's command line")
	}
	if os.Geteuid() != 0 {
		t.Skip("needs root")
	}

	for _, c := range []struct {
		name  string
		mode  os.FileMode
		owner int
		found bool
	}{
		{"only root writes", 0o755, 0, false},
		{"the group writes", 0o775, 0, true},
		{"others write", 0o757, 0, true},
		{"another owner", 0o700, 2001, true},
	} {
		dir := t.TempDir()
		if err := errors.Join(os.Chmod(dir, c.mode), os.Chown(dir, c.owner, 0)); err != nil {
			t.Fatal(err)
		}
		out, err := exec.Command("sh", "-c", findWritableDirsScript, "sh", dir+"/missing").Output()
		if err != nil || slices.Contains(strings.Split(string(out), "\n"), dir) != c.found {
			t.Errorf("%s: got %q and %v", c.name, out, err)
		}
	}
}
