package people_test

import (
	"testing"

	"fleet.example/fleet/contrib/test/inprocess"
)

func TestOutputWithPlaneMatchesGoldenFiles(t *testing.T) {
	inprocess.GoldenWithPlane(t, map[string]string{
		"whoami-json":         "whoami --json",
		"token-ls-json":       "token ls --json",
		"token-add-stdout":    "token add ci --scope read,logs --expires 90d --out -",
		"token-add-no-out":    "token add ci --scope read --expires 1d",
		"token-add-no-scope":  "token add ci --expires 1d --out -",
		"token-add-no-end":    "token add ci --scope read --out -",
		"person-add-stdout":   "person add erin --out -",
		"help-person":         "help person",
		"web":                 "web",
		"web-json":            "web --json",
		"help-web":            "help web",
		"person-ls":           "person ls --json",
		"person-show":         "person show mo --json",
		"person-show-text":    "person show mo",
		"person-lock":         "person lock mo",
		"person-lock-json":    "person lock mo --json",
		"person-rm-usage":     "person rm",
		"person-key-rm-usage": "person key rm mo web",
		"person-add-role":     "person add erin --role king --out -",
		"unknown-nested":      "token nope",
		"logout":              "logout",
	})
}
