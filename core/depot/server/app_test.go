package server

import (
	"strings"
	"testing"

	"fleet.example/fleet/core/command"
)

func TestDepotPrintsItsVersion(t *testing.T) {
	for _, arg := range []string{"version", "--version"} {
		var out strings.Builder
		exit := App("1.2.3").Main([]string{"depotd", arg}, command.IO{Stdout: &out, Stderr: &out, Getenv: func(string) string { return "" }})
		if want := "depotd 1.2.3\n"; exit != 0 || out.String() != want {
			t.Errorf("%s: want %q, got %q and exit code %d", arg, want, out.String(), exit)
		}
	}
}
