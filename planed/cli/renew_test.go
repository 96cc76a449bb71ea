//go:build integration

package cli_test

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func TestRenewReplacesLostKeyOfIntermediate(t *testing.T) {
	t.Parallel()
	p := initPlane(t, filepath.Join(t.TempDir(), "data"))
	if err := os.Remove(filepath.Join(p.dir, "intermediate.key")); err != nil {
		t.Fatal(err)
	}
	if _, errOut, exit := planed(t, "ca", "renew", "--data", p.dir); exit != 0 || !strings.Contains(errOut, "the renewal replaces this key") {
		t.Fatal(exit, errOut)
	}
	p.start()
}
