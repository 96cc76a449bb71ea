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
	"core/workstation/env", "core/workstation/keyring", "core/workstation/reach"}

func TestBatchKnowsNoCommandLine(t *testing.T) {
	all := ours(t)
	i := slices.IndexFunc(all, func(p pkg) bool { return p.ImportPath == module+"core/workstation/batch" })
	if i < 0 {
		t.Fatal("package batch is missing; was it renamed?")
	}
	for _, imp := range all[i].Imports {
		if below(strings.TrimPrefix(imp, module), commandLinePackages...) {
			t.Errorf("batch imports %s; take a value or a batch.Printer, and connect it in package ordering", imp)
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
