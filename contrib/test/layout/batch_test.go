//go:build lint

package layout

import (
	"bytes"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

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
