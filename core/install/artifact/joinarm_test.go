package artifact

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
)

// TestArmBundleAcceptsBothKernels runs the script without an archive, so an accepted platform ends as a damaged file.
func TestArmBundleAcceptsBothKernels(t *testing.T) { // R3
	template, err := os.ReadFile("join.sh")
	if err != nil {
		t.Fatal(err)
	}

	for hardware, want := range map[string]string{"armv6l": "damaged", "armv7l": "damaged", "aarch64": "damaged", "x86_64": "this file is for linux/arm"} {
		uname := `uname() { if [ "$1" = -s ]; then echo Linux; else echo ` + hardware + "; fi; }\n"
		script := strings.NewReplacer("@PLATFORMS@", "linux/arm", "@LINES@", "999", "set -eu\n", "set -eu\n"+uname).Replace(string(template))
		file := filepath.Join(t.TempDir(), "join.sh")
		if err := os.WriteFile(file, []byte(script), 0o600); err != nil {
			t.Fatal(err)
		}
		if out, _ := exec.Command("sh", file).CombinedOutput(); !strings.Contains(string(out), want) {
			t.Errorf("%s: want %q, got %s", hardware, want, out)
		}
	}
}
