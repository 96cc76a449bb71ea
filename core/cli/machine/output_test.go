package machine_test

import (
	"strings"
	"testing"

	"fleet.example/fleet/contrib/test/inprocess"
	"fleet.example/fleet/core/cli/clitest"
)

func TestColorsOnlyOnTerminal(t *testing.T) {
	p := inprocess.NewPlane(t)
	if out, _, _ := p.Run("ls"); strings.Contains(out, "\x1b") {
		t.Errorf(`Run("ls"): got stdout %q, want text without "\x1b"`, out)
	}
}

func TestOutputWithPlaneMatchesGoldenFiles(t *testing.T) {
	inprocess.GoldenWithPlane(t, map[string]string{
		"ls":                "ls",
		"ls-json":           "ls --json",
		"ls-jsonl":          "ls --jsonl",
		"ls-json-and-jsonl": "ls --json --jsonl",
		"ls-none":           "ls --presence absent -l env=prod --json",
		"ls-selector":       "ls -l env=prod",
		"ls-usage":          "ls --presence gone",
		"ls-watch-json":     "ls --watch --json --presence present",
		"show":              "show web-1",
		"show-blocked":      "show m_abbb",
		"show-never":        "show " + clitest.IDNew,
		"show-json":         "show --json web-1",
		"show-deleted":      "show " + inprocess.IDGone,
		"show-deleted-json": "show " + inprocess.IDGone + " --json",
		"show-ambiguous":    "show m_a",
		"show-missing":      "show nope",
		"show-missing-json": "show nope --json",
		"wait":              "wait web-1 --for ready",
		"wait-json":         "wait web-1 --for present --json",
		"wait-usage":        "wait web-1 --for never",
		"wait-timeout":      "wait web-1 --for stopped --timeout 10ms",
		"wait-timeout-json": "wait web-1 --for absent --timeout 10ms --json",
		"delete":            "delete web-1",
		"delete-prefix":     "delete web-",
		"delete-all":        "delete --all",
		"delete-dry-run":    "delete --all --dry-run",
		"delete-both":       "delete web-1 --all",
		"delete-deleted":    "delete " + inprocess.IDGone,
		"delete-json":       "delete web-1 --json",
		"delete-many":       "delete --all --yes",
		"delete-many-json":  "delete -l env=prod --yes --json",
		"delete-many-jsonl": "delete --all --yes --jsonl --parallel 1",
		"label-many":        "label --all tier=gold",
		"label-many-jsonl":  "label -l env=prod tier=gold --jsonl",
		"label-many-usage":  "label --all",
		"wait-many":         "wait --all --for ready --timeout 10ms",
		"wait-many-json":    "wait -l env=prod --for ready --json",
		"show-many":         "show -l env=prod",
		"rename-many":       "rename --all x",
		"help-label":        "help label",
		"help-wait":         "help wait",
		"rename":            "rename web-1 web-9",
		"rename-json":       "rename web-1 web-9 --json",
		"rename-usage":      "rename web-1 a/b",
		"label":             "label web-1 tier- env=test",
		"label-json":        "label web-1 a=b --json",
		"label-usage":       "label web-1 tier",
		"help-transfer":     "help transfer",
		"transfer":          "transfer web-1 --to mo",
		"transfer-usage":    "transfer web-1",
		"help-delete":       "help delete",
	})
}
