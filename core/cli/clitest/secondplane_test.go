//go:build integration

package clitest

import (
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/rogpeppe/go-internal/testscript"

	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/workstation/localstate"
)

// withSecondPlane replaces fleet in a script. It makes another plane the default, and selects the script's plane with
// a variable. It logs the output, and then removes the flags that the script does not expect.
const withSecondPlane = `#!/bin/sh
umask 077
mkdir -p "$HOME/.local/state" && cp -R "$WORK/second/.local/state/fleet" "$HOME/.local/state/" || exit 99
out=$WORK/second/$$
FLEET_PLANE=$PLANE "$BIN/fleet" "$@" >"$out.1" 2>"$out.2"
status=$?
cat "$out.1" "$out.2" >>"$WORK/second/log"
sed "s|fleet --plane $PLANE|fleet|g" "$out.1"
sed "s|fleet --plane $PLANE|fleet|g" "$out.2" >&2
exit $status
`

// suggestion matches "fleet" and the next two words.
var suggestion = regexp.MustCompile(`(?m)(?:^|[ ("])fleet ([-a-z]+)(?: (\S+))?`)

var exempt = []string{"help", "login", "mux", "plugin", "setup", "team recover", "team use"}

// TestScriptsWithSecondPlane checks every command that some scripts print (R58).
func TestScriptsWithSecondPlane(t *testing.T) {
	params := scriptParams(t)
	for _, name := range []string{"attention", "correction", "releasehealth", "teamattention"} {
		params.Files = append(params.Files, "testdata/script/"+name+".txtar")
	}

	setUp := params.Setup
	params.Setup = func(e *testscript.Env) error {
		if err := setUp(e); err != nil {
			return err
		}

		dir := filepath.Join(e.WorkDir, "second")
		dirs := localstate.DirsOf(func(name string) string { return map[string]string{"HOME": dir}[name] })
		if _, err := dirs.SaveLogin(t.Context(), "https://127.0.0.1:1", "system", "SHA256:x", wire.LoginAnswer{SessionToken: "fs_x"}); err != nil {
			return err
		}

		e.Setenv("PATH", dir+string(os.PathListSeparator)+e.Getenv("PATH"))
		e.Defer(func() { checkSuggestions(t, filepath.Join(dir, "log")) })
		return os.WriteFile(filepath.Join(dir, "fleet"), []byte(withSecondPlane), 0o755)
	}

	testscript.RunT(validatingT{t}, params)
}

// checkSuggestions fails if the log has a command that needs a plane and does not name it. The script has already
// compared the commands that do.
func checkSuggestions(t *testing.T, log string) {
	text, err := os.ReadFile(log)
	if err != nil || !strings.Contains(string(text), "fleet --plane ") {
		t.Errorf("%s has no command with a plane: %v", log, err)
	}

	manual, err := os.ReadFile("../../../docs/reference/commands.md") // it has a heading for each command
	if err != nil {
		t.Error(err)
	}

	for _, words := range suggestion.FindAllStringSubmatch(string(text), -1) {
		isExempt := slices.Contains(exempt, words[1]) || slices.Contains(exempt, words[1]+" "+words[2])
		if !isExempt && strings.Contains(string(manual), "# fleet "+words[1]+"\n") {
			t.Errorf("%s: %q would act on the default plane", log, words[0])
		}
	}
}
