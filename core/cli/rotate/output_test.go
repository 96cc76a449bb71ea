package rotate_test

import (
	"testing"

	"fleet.example/fleet/contrib/test/inprocess"
	"fleet.example/fleet/core/cli/clitest"
)

func TestOutputWithPlaneMatchesGoldenFiles(t *testing.T) {
	inprocess.GoldenWithPlane(t, map[string]string{
		"rotate":                   "rotate web-1",
		"rotate-json":              "rotate web-1 --json",
		"rotate-wait":              "rotate web-1 --wait",
		"rotate-wait-json":         "rotate web-1 --wait --json",
		"rotate-many":              "rotate --all",
		"rotate-many-json":         "rotate web-1 " + clitest.IDNew + " --json",
		"rotate-young":             "rotate web-1 --older-than 30d",
		"rotate-young-json":        "rotate web-1 --older-than 30d --json",
		"rotate-old-jsonl":         "rotate -l env=prod --older-than 12h --jsonl",
		"rotate-timeout":           "rotate m_abbb --wait --timeout 10ms",
		"rotate-timeout-json":      "rotate m_abbb --wait --timeout 10ms --json",
		"rotate-usage":             "rotate web-1 --timeout 1m",
		"rotate-gate-usage":        "rotate gate --all",
		"rotate-url":               "rotate url",
		"rotate-url-http":          "rotate url --to http://plane.example",
		"rotate-ca":                "rotate ca",
		"rotate-url-both":          "rotate url --to https://b.example --abort",
		"rotate-none":              "rotate",
		"rotate-deleted":           "rotate " + inprocess.IDGone,
		"rotate-dry-run":           "rotate --all --dry-run",
		"help-rotate":              "help rotate",
		"help-rotate-gate":         "help rotate gate",
		"help-rotate-url":          "help rotate url",
		"help-rotate-ca":           "help rotate ca",
		"help-drill-rotate":        "help drill rotate",
		"rotate-gate-status":       "rotate gate --status",
		"rotate-gate-status-json":  "rotate gate --json --status",
		"rotate-gate-timeout":      "rotate gate --timeout 10ms",
		"rotate-gate-timeout-json": "rotate gate --timeout 10ms --json",
		"rotate-gate-leave":        "rotate gate --leave web-1,/v1/enroll",
		"rotate-gate-leave-more":   "rotate gate --resume --leave web-1 /v1/enroll --jsonl",
		"rotate-gate-leave-prefix": "rotate gate --leave web-",
		"rotate-gate-abort":        "rotate gate --abort",
		"rotate-gate-arguments":    "rotate gate web-1",
		"rotate-gate-both":         "rotate gate --abort --resume",
		"drill-rotate":             "drill rotate",
		"drill-rotate-json":        "drill rotate --json",
	})

	// One machine must finish before the timeout, and the others must not.
	inprocess.GoldenOnFakeClock(t, map[string]string{
		"rotate-wait-many":      "rotate --all --wait --timeout 300ms",
		"rotate-wait-many-json": "rotate --all --wait --timeout 300ms --json",
	})
}
