package people_test

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"fleet.example/fleet/contrib/test/inprocess"
	"fleet.example/fleet/core/fault"
)

// R1
func TestSecretIsWrittenToNewPrivateFile(t *testing.T) {
	for _, args := range [][]string{
		{"token", "add", "ci", "--scope", "read", "--expires", "90d", "--json"},
		{"person", "add", "erin"},
	} {
		p := inprocess.NewPlane(t)
		file := filepath.Join(p.Home, "secret")
		out, errOut, exit := p.Run(append(args, "--out", file)...)
		if exit != 0 || strings.Contains(out+errOut, "thesecret") {
			t.Fatalf(`Run: got exit %v, stdout %q, stderr %q; want exit 0 and out + errOut without "thesecret"`, exit, out, errOut)
		}

		st, err := os.Stat(file)
		if err != nil || st.Mode().Perm() != 0o600 {
			t.Fatalf("os.Stat(file): got %v, error %v; want mode 0600 and no error", st, err)
		}

		if b, _ := os.ReadFile(file); !strings.HasSuffix(string(b), "_thesecret\n") {
			t.Errorf("secret file: got %q, want the secret and a newline", b)
		}
		if _, _, exit := p.Run(append(args, "--out", file)...); exit != fault.Usage || len(p.Asked) != 1 {
			t.Errorf("exit %d, asked %v: a file that is there is not replaced, and no secret made for it", exit, p.Asked)
		}

		// If fleet cannot write the file, it must delete the token that it has just created.
		_, _, exit = p.Run(append(args, "--out", filepath.Join(p.Home, strings.Repeat("x", 300)))...)
		if exit == 0 || args[0] == "token" && p.Asked[len(p.Asked)-1] != "token rm ci" {
			t.Errorf("exit %d, asked %v", exit, p.Asked)
		}
	}
}
