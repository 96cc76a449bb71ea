//go:build lint

package layout

import (
	"bytes"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	agentd "fleet.example/fleet/agentd/cli"
	"fleet.example/fleet/core/cli"
	"fleet.example/fleet/core/cli/support/installenv"
	"fleet.example/fleet/core/command"
	depotd "fleet.example/fleet/core/depot/server"
	planed "fleet.example/fleet/planed/cli"
)

func noVariables(string) string { return "" }

func apps() []*command.App {
	return []*command.App{cli.App(noVariables, installenv.Build{Version: "1"}), planed.App("1"), agentd.App("1"), depotd.App("1")}
}

func TestEveryCommandHasExamplesThatParse(t *testing.T) {
	for _, app := range apps() {
		if err := app.CheckExamples(t.Context()); err != nil {
			t.Errorf("correct the examples of %s:\n%v", app.Name, err)
		}
	}
}

func TestGlobalFlagsAreListedOnce(t *testing.T) {
	const entry = "\n  --no-input "
	root := help(t, "fleet", "all")
	if strings.Count(root, entry) != 1 {
		t.Errorf("fleet help must list the global flags once:\n%s", root)
	}
	for _, name := range listed(root) {
		if strings.Contains(help(t, "fleet", name), entry) {
			t.Errorf("fleet help %s repeats the global flags", name)
		}
	}
}

func TestManualPagesShowTheHelp(t *testing.T) {
	if _, err := exec.LookPath("groff"); err != nil {
		t.Skip("groff is not installed (Debian package man-db)")
	}

	dir := t.TempDir()
	for _, program := range []string{"fleet", "planed"} {
		var out bytes.Buffer
		if exit := programs[program]([]string{program, "__manual", dir}, command.IO{Stdout: &out, Stderr: &out, Getenv: noVariables}); exit != 0 {
			t.Fatalf("got exit %v, output %q; want exit 0", exit, out.String())
		}
		for _, name := range listed(help(t, program, "all")) {
			if found, _ := filepath.Glob(dir + "/*/" + program + "-" + name + ".?"); len(found) != 1 {
				t.Errorf("%s %s has the pages %q, want one", program, name, found)
			}
		}
	}

	pages, _ := filepath.Glob(dir + "/*/*")
	var warnings bytes.Buffer
	groff := exec.Command("groff", append([]string{"-man", "-ww", "-Tutf8", "-P-cbou"}, pages...)...)
	groff.Stderr = &warnings

	text, err := groff.Output()
	if err != nil || warnings.Len() > 0 {
		t.Errorf("groff: %v: %s", err, &warnings)
	}

	for _, want := range []string{"fleet-person-key-add(1)", "--accept-lost-work",
		"[$FLEET_PLANE]", "130  interrupted", `-- sh -c 'df -h / | tail -n 1'`, "--owner dana \\\n"} {
		if !bytes.Contains(text, []byte(want)) {
			t.Errorf("no page contains %q", want)
		}
	}
}
