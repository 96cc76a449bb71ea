package e2e

import (
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"fleet.example/fleet/contrib/test/tier"
)

// firstTier has the tests on hosts that make test runs. Hosts are expensive, so every other test that starts a world is
// left to make test-all. Each area of docs/internals/guarantees.md needs a test here.
var firstTier = map[string][]string{
	"Install":    {"TestLifeOfAMachine", "TestCopiesOfImageJoinAndRunRelease"},
	"Liveness":   {"TestPlaneOutageInterruptsNothing"},
	"Identity":   {"TestRotateCredential"},
	"Staying up": {"TestRestartStartsAnAgentThatIsDown"},
	"Data path":  {"TestSessionSurvivesKilledAgent", "TestMeetingReachesMachineWithoutSSH"},
	"Orders":     {"TestChangeThatCutsNetworkIsUndone"},
	"Teams":      {"TestTeamSharesMachinesUntilPersonLeaves"},
	"Plugins":    {"TestPluginTestOnHost"},

	"the guides": {"TestStartPageWorks", "TestRolloutGuideWorks", "TestGuideWithoutSSHWorks", "TestReleasesGuideWorks",
		"TestOrdersWaitForMachine", "TestPlaneWorksAsHardenedService"},
	"the latest release": {"TestReleasedProgramsAndDataWork", "TestDataOfReleaseOpensWhole", "TestTeamWorksAcrossVersions"},
}

// chooseTier leaves the test to make test-all, unless firstTier has it or its parent.
func chooseTier(t *testing.T) {
	t.Helper()
	name, _, _ := strings.Cut(t.Name(), "/")
	for _, names := range firstTier {
		if slices.Contains(names, name) {
			return
		}
	}
	tier.Slow(t)
}

func TestFirstTierCoversEveryArea(t *testing.T) {
	areas := regexp.MustCompile(`(?m)^## (.*)`).FindAllStringSubmatch(readMatching(t, "../../../docs/internals/guarantees.md"), -1)
	for _, area := range areas {
		if len(firstTier[area[1]]) == 0 {
			t.Errorf("firstTier has no test for the area %q", area[1])
		}
	}
	source := readMatching(t, "*_test.go")
	for area, names := range firstTier {
		for _, name := range names {
			if !strings.Contains(source, "\nfunc "+name+"(") {
				t.Errorf("firstTier names %s for %q, but there is no such test", name, area)
			}
		}
	}
}

// readMatching returns the text of all files that match the pattern.
func readMatching(t *testing.T, pattern string) string {
	t.Helper()
	files, err := filepath.Glob(pattern)
	if err != nil || len(files) == 0 {
		t.Fatalf("no file matches %s: %v", pattern, err)
	}
	var all strings.Builder
	for _, file := range files {
		text, err := os.ReadFile(file)
		if err != nil {
			t.Fatal(err)
		}
		all.Write(text)
	}
	return all.String()
}
