package agent_test

import (
	"testing"

	"fleet.example/fleet/contrib/test/inprocess"
)

func TestOutputWithPlaneMatchesGoldenFiles(t *testing.T) {
	inprocess.GoldenWithPlane(t, map[string]string{
		"stop-dry-run": "stop --all --dry-run",
	})
}

func TestOutputWithAgentsMatchesGoldenFiles(t *testing.T) {
	inprocess.GoldenWithAgents(t, map[string]string{
		"agent-stop":             "stop web-1",
		"agent-stop-json":        "stop web-1 --json",
		"agent-stop-down":        "stop db-9",
		"agent-stop-many":        "stop --all",
		"agent-stop-many-json":   "stop -l env=prod --json",
		"agent-start-many-jsonl": "start --all --jsonl --parallel 1",
		"agent-undrain-many":     "undrain --presence present",
		"agent-parallel-one":     "stop web-1 --parallel 4",
		"agent-drain-timeout":    "drain web-1 --timeout 1m",
	})
}
