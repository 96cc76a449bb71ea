//go:build lint

package layout

import (
	"os"
	"slices"
	"strings"
	"testing"

	"golang.org/x/tools/go/analysis/checker"
	"golang.org/x/tools/go/analysis/suite/vet"
	gopackages "golang.org/x/tools/go/packages"
)

// TestEverythingTypeChecksAndPassesVetForMac runs the analyzers of go vet on the type-checked source, because go vet itself
// would first compile every dependency for macOS.
func TestEverythingTypeChecksAndPassesVetForMac(t *testing.T) {
	all, err := gopackages.Load(&gopackages.Config{
		Mode:       gopackages.LoadAllSyntax | gopackages.NeedModule,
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
	if t.Failed() {
		return
	}

	// Only these packages have code that go vet has not seen for Linux.
	forMac := slices.DeleteFunc(all, func(p *gopackages.Package) bool { return !slices.ContainsFunc(p.GoFiles, isForMac) })
	results, err := checker.Analyze(vet.Suite, forMac, nil)
	if err != nil || len(forMac) == 0 {
		t.Fatalf("cannot analyze %d packages: %v", len(forMac), err)
	}

	for _, result := range results.Roots {
		if result.Err != nil {
			t.Errorf("%s: %v", result, result.Err)
		}
		for _, finding := range result.Diagnostics {
			t.Errorf("%s: %s", result.Package.Fset.Position(finding.Pos), finding.Message)
		}
	}
}

func isForMac(path string) bool {
	name := strings.TrimSuffix(strings.TrimSuffix(path, ".go"), "_test")
	return strings.HasSuffix(name, "_darwin") || strings.HasSuffix(name, "_other")
}
