//go:build integration

package e2e

import (
	"fmt"
	"os"
	"strings"
	"testing"

	"fleet.example/fleet/contrib/test/saved"
)

func TestScriptsAndVariablesAsPeopleSaveThem(t *testing.T) {
	t.Parallel()
	m, _, _ := installed(t)
	m.start()

	script, n := m.root+"/prepare", 0
	for name, form := range saved.Forms("mkdir build\necho \"$A|$B\" >build/out\n") {
		if err := os.WriteFile(script, []byte(form), 0o600); err != nil {
			t.Fatal(err)
		}

		n++
		workspace := fmt.Sprint("w", n)
		if _, errOut, exit := m.fleet("", "workspace", "create", "box", workspace, "--prepare", script); exit != 0 {
			t.Fatalf("%s: fleet workspace create box: got exit %v, stderr %s; want exit 0", name, exit, errOut)
		}

		if out, errOut, _ := m.fleet(saved.Forms("A=é\nexport\tB='2' #\n")[name], "exec",
			"box", "--env-file", "-", "-w", workspace, "--", "cat", "build/out"); out != "é|2\n" {
			t.Errorf(`%s: fleet exec box --env-file -: got stdout %q, stderr %s; want stdout "é|2\n"`, name, out, errOut)
		}
	}

	if out, errOut, _ := m.fleet("A=caf\xe9\n", "exec", "box", "--env-file", "-", "--", "printenv", "A"); out != "caf\xe9\n" {
		t.Errorf("want the unchanged Latin-1 value, got %q %s", out, errOut)
	}

	for _, flag := range []string{"--prepare", "--env-file"} {
		if _, errOut, exit := m.fleet("# caf\xe9\nA=caf\xe9\n", "workspace", "create", "box",
			"latin"+flag[1:], flag, "-"); exit != 0 || !strings.Contains(errOut, "is not UTF-8 text") {
			t.Errorf("%s in Latin-1: exit %d, %s", flag, exit, errOut)
		}
	}
}
