package install

import (
	"cmp"
	"context"
	"path"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/install/steps"
	"fleet.example/fleet/core/ssh/sshlink"
	"fleet.example/fleet/core/system/agentpath"
	"fleet.example/fleet/core/system/hostshell"
)

// installationFinder finds an account's installations on a host that is reached over SSH.
type installationFinder struct {
	env        *Env
	conn       sshConnection
	facts      *hostshell.Facts
	locations  steps.InstallLocations
	wantedLink sshlink.Link // the machine that is wanted; empty if any will do
}

// newInstallationFinder collects the facts about the host, and computes where its installations can be.
func (e *Env) newInstallationFinder(ctx context.Context, conn sshConnection, link sshlink.Link) (*installationFinder, error) {
	facts, err := conn.currentConn().CollectFacts(ctx)
	if err != nil {
		return nil, err
	}
	s := &installationFinder{env: e, conn: conn, facts: facts, wantedLink: link}
	linked, err := s.linkedDataDirs()
	if err != nil {
		return nil, err
	}
	s.locations, err = findInstallLocations(ctx, conn.currentConn(), facts, link.DataDir, linked...)
	return s, err
}

// linkedDataDirs returns the data directory of the wanted machine, or else those of all links to this SSH destination.
func (f *installationFinder) linkedDataDirs() ([]string, error) {
	if f.wantedLink.DataDir != "" || f.env.Links == nil {
		return []string{f.wantedLink.DataDir}, nil
	}

	links, err := f.env.Links.All()
	if err != nil {
		return nil, err
	}

	var dirs []string
	for _, l := range links {
		if linkHasDestination(l, f.conn.Destination()) && l.Account == f.facts.User {
			dirs = append(dirs, l.DataDir)
		}
	}

	return dirs, nil
}

// codeNotInstalled is the code of the error for an account without an installation.
const codeNotInstalled = "not_installed"

// findExisting returns the wanted installation, neither locked nor read. A non-empty onlyScope restricts the search.
func (f *installationFinder) findExisting(ctx context.Context, onlyScope string) (*steps.Installation, error) {
	if f.conn.currentConn().UsesSudo() {
		onlyScope = agentpath.ScopeSystem
	}

	scope, err := findScope(ctx, f.conn.currentConn(), f.locations.DirsByScope, f.wantedLink, onlyScope)
	if err != nil {
		return nil, err
	}
	if scope == "" {
		return nil, fault.New(fault.NotFound, codeNotInstalled, "no agent is installed at %s for this account", f.conn.currentConn().Config).
			WithHint("%s", f.conn.Destination().FleetCommandLine("install"))
	}

	if err := steps.DetectSudoIfNeeded(ctx, f.conn, f.facts, scope); err != nil {
		return nil, err
	}

	dirs, err := f.locations.DirsFor(scope)
	if err != nil {
		return nil, err
	}

	return f.env.NewInstallation(f.conn, f.facts, scope, dirs), nil
}

// findOrphanService looks for a service whose data directory is gone. It returns nil if there is none. The result cannot be
// locked, because the lock file would be in that directory.
func (f *installationFinder) findOrphanService(ctx context.Context, onlyScope string) (*steps.Installation, error) {
	for _, scope := range []string{agentpath.ScopeUser, agentpath.ScopeSystem} {
		if cmp.Or(onlyScope, f.wantedLink.Scope, scope) != scope {
			continue
		}

		inst := f.env.NewInstallation(f.conn, f.facts, scope, f.locations.DirsByScope[scope])
		record, err := inst.InferRecordFromFiles(ctx)
		if err != nil {
			return nil, err
		}

		if record != nil {
			inst.SetServiceRecord(record)
			return inst, steps.DetectSudoIfNeeded(ctx, f.conn, f.facts, scope)
		}
	}

	return nil, nil
}

// findInstallLocations finds the account's installation directories without changing anything on the host. It recognizes
// an installation even if the OS machine ID or XDG_DATA_HOME has changed since the install (see
// agentpath.Survey.DataDirOf). `linked` lists the data directories from stored links. `wanted`, if set, is the data
// directory to prefer among several user-scope installations.
func findInstallLocations(ctx context.Context, c hostshell.Runner, f *hostshell.Facts, wanted string, linked ...string) (steps.InstallLocations, error) {
	s := steps.InstallLocations{DirsByScope: map[string]agentpath.Dirs{}}
	host := steps.HostIdentityOf(f)
	facts := agentpath.Facts{Scope: agentpath.ScopeUser, OS: f.GOOS, Account: f.User, UID: f.UID, Home: f.Home,
		DataHome: f.EffectiveDataHome, OSMachineID: f.OSMachineID, HasRunUserDir: f.HasRunUserDir}
	computed, err := agentpath.Resolve(facts)
	if err != nil {
		return s, err
	}

	all, err := steps.SurveyInstallations(ctx, c, f.Home, append([]string{computed.Data}, linked...)...)
	if err != nil {
		return s, err
	}

	facts.ExistingDataDir = all.DataDirOf(host, linked...)
	switch {
	case all.HasDataDir(wanted) && path.Base(wanted) == host.OSMachineIDDigest:
		facts.ExistingDataDir = wanted
	case all.HasDataDir(computed.Data):
		facts.ExistingDataDir = computed.Data
	case facts.ExistingDataDir == "":
		s.OtherHostInstalls = all
	}

	s.ConflictingHost = all.OtherHostRunning(host, facts.ExistingDataDir)
	for _, facts.Scope = range []string{agentpath.ScopeUser, agentpath.ScopeSystem} {
		if s.DirsByScope[facts.Scope], err = agentpath.Resolve(facts); err != nil {
			return s, err
		}
	}

	return s, nil
}
