package host_test

import (
	"testing"

	"fleet.example/fleet/contrib/test/inprocess"
)

func TestOutputWithPlaneMatchesGoldenFiles(t *testing.T) {
	inprocess.GoldenWithPlane(t, map[string]string{
		"host-ls-none":        "host ls",
		"host-ls-none-json":   "host ls --json",
		"host-unlink-missing": "host unlink web-1",
	})
}
