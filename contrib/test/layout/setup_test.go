//go:build lint

package layout

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
)

// TestSetupWithoutRootNamesMissingPackages runs contrib/setup.sh on a fake Debian that has every
// package except chromium.
func TestSetupWithoutRootNamesMissingPackages(t *testing.T) {
	dir := t.TempDir()
	for name, script := range map[string]string{
		"id":         "echo 1000",
		"dpkg-query": `[ "$4" != chromium ] && echo installed`,
		"apt-get":    "exit 1",
	} {
		if err := os.WriteFile(filepath.Join(dir, name), []byte("#!/bin/sh\n"+script+"\n"), 0o700); err != nil {
			t.Fatal(err)
		}
	}

	for _, c := range []struct {
		target, setup string
		stops         bool
	}{{"test", "", true}, {"test", "no", false}, {"demo", "", false}} {
		cmd := exec.Command("../../setup.sh", c.target)
		cmd.Env = []string{"PATH=" + dir, "FLEET_SETUP=" + c.setup}
		out, err := cmd.CombinedOutput()
		named := strings.Contains(string(out), "apt-get install --no-install-recommends chromium\n")
		if (err != nil) != c.stops || named != c.stops {
			t.Errorf("%+v: got %v: %s", c, err, out)
		}
	}
}
