package cli_test

import (
	"testing"

	"fleet.example/fleet/contrib/test/inprocess"
)

func TestOutputWithPlaneMatchesGoldenFiles(t *testing.T) {
	inprocess.GoldenWithPlane(t, map[string]string{
		"version":          "version",
		"version-json":     "version --json",
		"help-exit-codes":  "help exit-codes",
		"help-selectors":   "help selectors",
		"help-environment": "help environment",
		"help-mux":         "help mux",
		"help-ssh-config":  "help ssh-config",
		"unknown":          "nope",
	})
}
