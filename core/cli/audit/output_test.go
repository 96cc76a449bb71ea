package audit_test

import (
	"testing"

	"fleet.example/fleet/contrib/test/inprocess"
	"fleet.example/fleet/core/cli/clitest"
)

func TestOutputWithPlaneMatchesGoldenFiles(t *testing.T) {
	inprocess.GoldenWithPlane(t, map[string]string{
		"audit":              "audit",
		"audit-json":         "audit --json",
		"audit-jsonl":        "audit --jsonl",
		"audit-machine":      "audit --machine web-1",
		"audit-none":         "audit --machine " + clitest.IDNew,
		"audit-verify":       "audit verify",
		"audit-verify-json":  "audit verify --json",
		"audit-verify-usage": "audit verify --since 1d",
	})
}
