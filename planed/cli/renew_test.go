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
		t.Fatalf(`planed ca renew: got exit %v, stderr %q; want exit 0 and stderr containing "the renewal replaces this key"`, exit, errOut)
	}
	p.start()
}
