package shutdown

import (
	"os"
	"path/filepath"
	"testing"
)

func TestBootIDChangesWithKernelAndFirstProcess(t *testing.T) {
	const stat = "1 (a b) c) S 0 1 1 0 -1 4194560 9 9 9 9 1 1 1 1 20 0 1 0 4711 170000384 3000"
	for _, c := range []struct{ kernel, stat, want string }{
		{"k\n", stat, "k.4711"},
		{"k\n", "", "k"}, // hidepid hides the first process
		{"", stat, ""},
	} {
		m := machine{root: t.TempDir()}
		for name, text := range map[string]string{"proc/sys/kernel/random/boot_id": c.kernel, "proc/1/stat": c.stat} {
			file := filepath.Join(m.root, name)
			if err := os.MkdirAll(filepath.Dir(file), 0o700); err != nil {
				t.Fatal(err)
			}
			if err := os.WriteFile(file, []byte(text), 0o600); err != nil {
				t.Fatal(err)
			}
		}
		if got := m.bootID(); got != c.want {
			t.Errorf("got %q, want %q", got, c.want)
		}
	}
}
