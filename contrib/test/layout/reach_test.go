//go:build lint

package layout

import (
	"strings"
	"testing"
)

// unreachable lists what packages must not import, not even through other packages.
var unreachable = []struct {
	from string // a path that ends in "/..." includes the packages below it
	not  []string
}{
	{"core/protocol/...", []string{"core/command", "core/depot", "core/install", "core/ssh", "core/workstation"}},
	{"core/workstation/...", []string{"core/command"}},
	{"core/install/...", []string{"core/workstation"}},
	{"core/ssh/...", []string{"core/depot"}},
	{"core/workstation/release/planner", []string{"core/client/planeclient", "core/workstation/localstate", "core/workstation/release/storage"}},
	{"core/workstation/release/storage", []string{"core/workstation/release/planner"}},
}

func TestIndirectImportsPointDown(t *testing.T) {
	imports := map[string][]string{}
	for _, p := range ours(t) {
		imports[strings.TrimPrefix(p.ImportPath, module)] = p.Imports
	}

	for _, r := range unreachable {
		root, isTree := strings.CutSuffix(r.from, "/...")
		used := false
		for from := range imports {
			if from == root || (isTree && below(from, root)) {
				used = true
				if chain := importChain(imports, from, r.not, map[string]bool{}); chain != nil {
					t.Errorf("forbidden import: %s", strings.Join(chain, " -> "))
				}
			}
		}

		if !used {
			t.Errorf("no package matches %s; was it renamed?", r.from)
		}
	}
}

// importChain returns the imports that lead from a package to one of the targets, or nil.
func importChain(imports map[string][]string, from string, targets []string, seen map[string]bool) []string {
	if below(from, targets...) {
		return []string{from}
	}
	if seen[from] {
		return nil
	}

	seen[from] = true
	for _, next := range imports[from] {
		if chain := importChain(imports, strings.TrimPrefix(next, module), targets, seen); chain != nil {
			return append([]string{from}, chain...)
		}
	}

	return nil
}
