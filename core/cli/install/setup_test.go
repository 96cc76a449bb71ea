package install

import (
	"strings"
	"testing"

	"fleet.example/fleet/contrib/test/golden"
)

func TestSetupDocumentKeepsItsFields(t *testing.T) {
	golden.Documents(t, map[string]any{"setup": setupDoc{Schema: schemaSetup}})
}

func TestPlanWarnsOfURLThatMachinesCanLose(t *testing.T) {
	for url, want := range map[string]string{
		"https://fleet.example.org":       "To use a different one",
		"https://fleet.local.example.org": "To use a different one",
		"https://192.0.2.1":               "If you lose this address",
		"https://[2001:db8::1]:8443":      "If you lose this address",
		"https://pi.local:8443":           "may not find pi.local,",
		"https://Pi.Home.LOCAL.":          "may not find",
		"https://pi":                      "may not find pi,",
	} {
		if got := adviceOnURL(url); !strings.Contains(got, want) {
			t.Errorf("%s: got %q, want %q", url, got, want)
		}
	}
}
