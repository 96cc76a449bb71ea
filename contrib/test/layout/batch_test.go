package layout

import (
	"bytes"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

// commandLinePackages are useless without a command.Call.
var commandLinePackages = []string{"core/command", "core/workstation/ask", "core/workstation/batch/follow", "core/workstation/batch/ordering",
	"core/workstation/env", "core/workstation/keyring", "core/workstation/reach", "core/workstation/release/releasing",
	"core/workstation/team/teamcall", "core/workstation/upkeep"}

func TestDecisionsKnowNoCommandLine(t *testing.T) {
	all := ours(t)
	for _, name := range []string{"batch", "release", "team"} {
		i := slices.IndexFunc(all, func(p pkg) bool { return p.ImportPath == module+"core/workstation/"+name })
		if i < 0 {
			t.Fatalf("package %s is missing; was it renamed?", name)
		}
		for _, imp := range all[i].Imports {
			if below(strings.TrimPrefix(imp, module), commandLinePackages...) {
				t.Errorf("%s imports %s; take a value or a printer instead", name, imp)
			}
		}
	}
}

func TestOnlyResultsOpensUnverifiedOrders(t *testing.T) { // R48
	var users []string
	for _, p := range ours(t) {
		if !below(p.ImportPath, module+"core") {
			continue
		}
		for _, name := range p.GoFiles {
			text, err := os.ReadFile(filepath.Join(p.Dir, name))
			if err != nil {
				t.Fatal(err)
			}
			if bytes.Contains(text, []byte(".WithoutVerifying")) {
				users = append(users, strings.TrimPrefix(p.ImportPath, module)+"/"+name)
			}
		}
	}
	if !slices.Equal(users, []string{"core/workstation/batch/results.go"}) {
		t.Errorf("%q open unverified orders; read them through batch.Results", users)
	}
}
