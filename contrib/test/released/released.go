// Package released builds the programs of the released versions. Tests use them to show that the current programs open
// every release's data, can update every release's agent, and work beside the latest release.
//
// # Use
//
// CI builds the oldest and the latest release in `~/.cache/fleet-tests`, and runs them alongside the current
// programs. It also updates the oldest agent that takes orders, and opens the fixtures that each release wrote.
//
// Tests that mix versions of `fleet`, `planed` or `depotd` use `released.Latest`. Older releases supply stored data,
// session hosts and agents, which `TestNoUpgradeNeedsSiteVisit` updates.
//
// To add a release, add it to `released.All`, delete the previous file in `contrib/test/released/testdata`, and write
// the new fixtures:
//
//	go test -tags integration ./contrib/test/released ./contrib/test/moving -run 'CommandsAndFlags|FixturesOfReleases/COMMIT' -update
package released

import (
	"os/exec"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"testing"

	"fleet.example/fleet/contrib/test/programs"
	"fleet.example/fleet/contrib/test/tier"
)

// Release is a released version of fleet.
type Release struct {
	Commit  string // the full hash
	Version string // the version number that is built into the programs
}

// All has all releases, from the oldest to the latest.
var All = []Release{
	{Commit: "d764ad5c439c97bcee815c7cfcad32d112020993", Version: "0.1.0-442-gd764ad5"},
	{Commit: "1edeeb834dac2cb6d1c1febd5c6dc24b85d6d6a8", Version: "0.1.0-1400-g1edeeb83"},
	{Commit: "93ec24a9056335ce8fc70c287f3738991db66e3b", Version: "0.1.0-1614-g93ec24a9"},
	{Commit: "4181a42f70bde36eff2019f5f94d5658a8a1434f", Version: "0.1.0-1831-g4181a42f"},
	{Commit: "ce7e2f90ec2478de204d6356c7080ccfcf9b26c4", Version: "0.1.0-2108-gce7e2f90"},
	{Commit: "4327fdef0249d16c5eccddb3233645003e802bf8", Version: "0.1.0-2297-g4327fdef"},
	{Commit: "be18c53534eef2fbd395512ee6fd41f55fb147bd", Version: "0.1.0-2398-gbe18c535"},
	{Commit: "4ec64fa6cede404c89e7c433f57d65c34d7380dd", Version: "0.1.0-2562-g4ec64fa6"},
	{Commit: "67bbeeeb12c6f1ba1b540d63d7cd8cfd0a6e23cf", Version: "0.1.0-2740-g67bbeeeb"},
	{Commit: "86920207332713fbe10bad874e2d624d43a08a12", Version: "0.1.0-2906-g869202073"},
	{Commit: "63276ca7dd365a8dfae4889e41a55f93de7c53c3", Version: "0.1.0-2994-g63276ca7d"},
	{Commit: "1580ed5894b2ae54fa4da5a257ecd1e7bd02ec21", Version: "0.1.0-3115-g1580ed589"},
	{Commit: "9467dc212c22ba800f5d317ea3de8001e04a7172", Version: "0.1.0-3281-g9467dc212"},
	{Commit: "31ac9a2bad75fe17e0ebee18e38b71e4ab230ad8", Version: "0.1.0-3466-g31ac9a2ba"},
	{Commit: "0363916ce0e1711ca7c7c4f2ad6e9d7f13176a27", Version: "0.1.0-3559-g0363916ce"},
	{Commit: "3654ed15f72f912158ba0f2aaa804810fc1443f2", Version: "0.1.0-3752-g3654ed15f"},
	{Commit: "d2afd6b514def93fec40f4852a2c41c6893da89d", Version: "0.1.0-3948-gd2afd6b51"},
}

var (
	// First is the oldest release. It writes plane.db in format 4, and has neither orders nor replicas.
	First = All[0]
	// Second adds orders, pruning of the audit log (plane.db format 5) and replicas (PostgreSQL schema 1).
	Second = All[1]
	// Third adds batches, teams, depots, admission files, bundles, limited keys, short check-ins and the guard.
	Third = All[2]
	// Fourth adds chains of lists, shelves with releases and records, images, invitations, relays and orders with phases.
	Fourth = All[3]
	// Fifth adds a team's directory in the depot, rings and server backups.
	Fifth = All[4]
	// Sixth adds links through sudo, compressed server backups, patches, the plane's events and the agent's activity.
	Sixth = All[5]
	// Seventh adds named sessions, order bases, set-aside workspaces and fleet setup.
	Seventh = All[6]
	// Eighth adds gate pools, retired names, service records, transcripts and the machine IDs of versions.
	Eighth = All[7]
	// Ninth adds receipts, plane facts, findings and service backups.
	Ninth = All[8]
	// Tenth adds former releases and depot ports.
	Tenth = All[9]
	// Eleventh adds slot markers.
	Eleventh = All[10]
	// Twelfth adds name checks, former names, next proxies and setup keys.
	Twelfth = All[11]
	// Thirteenth adds readmission requests.
	Thirteenth = All[12]
	// Fourteenth adds first backups and restore marks.
	Fourteenth = All[13]
	// Fifteenth is the last release that states no level.
	Fifteenth = All[14]
	// Sixteenth adds levels.
	Sixteenth = All[15]
	// Seventeenth adds key changes, collection indexes and the settings of plain ssh.
	Seventeenth = All[16]
	// Latest is the only release whose fleet, planed and depotd must work beside the current ones.
	Latest = All[len(All)-1]
)

// IsAgentTooOld reports whether the release's agent gets only what an upgrade needs.
func (r Release) IsAgentTooOld() bool { return slices.Contains(Before(Seventeenth), r) }

// Since returns oldest and all later releases. Tests use it for a feature that the earlier releases lack.
func Since(oldest Release) []Release { return All[slices.Index(All, oldest):] }

// Before returns the releases that are older than `oldest`, and so lack its features.
func Before(oldest Release) []Release { return All[:slices.Index(All, oldest)] }

// Between returns the releases from oldest to newest, including both.
func Between(oldest, newest Release) []Release {
	return All[slices.Index(All, oldest) : slices.Index(All, newest)+1]
}

// Each runs test as a subtest for each of the releases.
func Each(t *testing.T, releases []Release, test func(t *testing.T, release Release)) {
	for _, release := range releases {
		t.Run(release.Name(), func(t *testing.T) { test(t, release) })
	}
}

// Name returns the abbreviated commit, as it appears in the version number.
func (r Release) Name() string { return r.Version[strings.LastIndex(r.Version, "-g")+len("-g"):] }

// Programs has the absolute paths of the programs of a release, built for this computer's architecture.
type Programs struct {
	Bin      string // the directory with fleet, planed, their helper programs and an artifact
	AgentDir string // the directory with the programs that the artifact installs on a Linux machine
}

// Fleet returns the path of fleet.
func (p Programs) Fleet() string { return filepath.Join(p.Bin, "fleet") }

// Planed returns the path of planed.
func (p Programs) Planed() string { return filepath.Join(p.Bin, "planed") }

// Agentd returns the path of agentd.
func (p Programs) Agentd() string { return filepath.Join(p.AgentDir, "agentd") }

// Need returns the programs of the release, and builds them if this computer has not done so yet. It skips the test
// outside the integration suite, and if the history of this clone does not contain the release.
//
// It leaves all but the oldest and the latest release to make test-releases, so that a new release adds no time to CI.
// Other runs open only the fixtures that those releases wrote, which do not include PostgreSQL.
func (r Release) Need(t testing.TB) Programs {
	t.Helper()
	tier.Slow(t)
	if r != First && r != Latest {
		tier.BeforeRelease(t)
	}
	return r.NeedInCI(t)
}

// NeedInCI is like Need, but never leaves the test to make test-releases. Each further release costs CI a build.
func (r Release) NeedInCI(t testing.TB) Programs {
	t.Helper()
	tier.Slow(t)
	if err := exec.CommandContext(t.Context(), "git", "cat-file", "-e", r.Commit).Run(); err != nil {
		t.Skipf("this clone does not have the released commit %s (run: git fetch --unshallow)", r.Name())
	}

	root, err := programs.Root()
	if err != nil {
		t.Fatal(err)
	}

	dir := filepath.Join(root, ".cache", "released", r.Commit[:12])
	if err := r.install(t.Context(), root, dir); err != nil {
		t.Fatal(err)
	}

	return Programs{Bin: filepath.Join(dir, "bin"), AgentDir: filepath.Join(dir, ".cache", "cross", "linux-"+runtime.GOARCH)}
}
