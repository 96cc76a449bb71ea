//go:build lint

package layout

import (
	"os"
	"testing"

	gopackages "golang.org/x/tools/go/packages"
)

// Type-checking the source takes a tenth of the time that compiling it for another system would.
func TestEverythingTypeChecksForMac(t *testing.T) {
	all, err := gopackages.Load(&gopackages.Config{
		Mode:       gopackages.LoadAllSyntax,
		Tests:      true,
		BuildFlags: []string{"-tags=urfave_cli_no_docs,integration,lint"},
		Env:        append(os.Environ(), "GOOS=darwin", "GOARCH=arm64", "CGO_ENABLED=0"),
	}, module+"...")
	if err != nil || len(all) == 0 {
		t.Fatalf("cannot load the packages: found %d, error %v", len(all), err)
	}

	for p := range gopackages.Postorder(all) {
		for _, problem := range p.Errors {
			t.Error(problem)
		}
	}
}
