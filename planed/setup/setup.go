package setup

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/protocol/alpn"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/system/filelock"
	"fleet.example/fleet/planed/backup"
	"fleet.example/fleet/planed/datadir"
	"fleet.example/fleet/planed/restore"
)

const lockFile = "/run/planed-setup.lock"

// Options are the options of Run. The URLs are as the person has typed them.
type Options struct {
	URL, DepotURL      string // DepotURL can be empty, and so can the URL of an existing plane
	OwnerToInvite      string // the name to invite; if empty, that of an existing plane, or else DefaultOwner
	DefaultOwner       string
	InviteFile         string // an absolute path
	InviteFileOwnerUID int    // the account that gets the file
	NewInvitation      bool
	RecoveryKeyPath    string // the absolute path of its file
	NewRecoveryKey     bool
	Notify             NotifyOptions
	// ReportStep reports a step when it is done.
	ReportStep func(subject, format string, args ...any)
}

// Result describes the host after Run.
type Result struct {
	Plane datadir.PlaneConfig
	// WroteInvitation is false if the plane has people already, and so Run has written no invitation.
	WroteInvitation bool
	RootKeyPath     string // the path of the root key, if it is still in the data directory
	PublicPorts     []string
	// RecoveryKeyPath is the path of that key, if it is still on the host.
	RecoveryKeyPath     string
	LatestBackupSCPPath string          // as an argument of scp; empty on a joined replica
	Restored            *restore.Report // nil after Run
	// UnreachableURLErrors has an error for each URL that does not lead from this host to its server.
	UnreachableURLErrors []error
}

// installer is one run.
type installer struct {
	Options
	oldLayout, newLayout urlLayout
	plane                datadir.PlaneConfig
	depotPin             string
	sourceProgramByUnit  map[unit]string // the programs of the units that Run installs
	isRestore            bool
	// backupIsOutdated means that this run has changed settings that a restore needs.
	backupIsOutdated bool
}

// Run creates what is missing, and starts the services.
func Run(ctx context.Context, o Options) (*Result, error) {
	if err := cmp.Or(o.Notify.check(), checkURLFlag(o.URL)); err != nil {
		return nil, err
	}

	unlock, err := lockHost()
	if err != nil {
		return nil, err
	}
	defer unlock()

	s := &installer{Options: o, sourceProgramByUnit: map[unit]string{}}
	if isJoinedReplica() && o.DepotURL == "" {
		return s.setUpReplica(ctx)
	}

	err = runSteps(ctx, s.checkNoUnfinishedRestore, s.loadOldAndNewLayout, s.checkUnits, s.checkURLChangeAllowed,
		s.checkPorts, s.checkInvitePath, s.checkRecoveryKeyPath, s.checkNotifyPrerequisites, CheckDatabase,
		s.withRollback(s.installPrograms, s.createPlane, s.stopUsingNginx, s.ensureAuditSink, s.startPlane, s.startDepot, s.startNginx),
		s.withRollback(s.configureNotifier))
	if err != nil {
		return nil, err
	}

	invited, err := s.issueInvitationIfNeeded(ctx)
	if err != nil {
		return nil, err
	}

	if err := s.enableBackupsAndRunIfDue(ctx); err != nil {
		return nil, err
	}

	result := s.probeAndBuildResult(ctx)
	result.WroteInvitation = invited
	return result, ctx.Err()
}

// checkURLFlag accepts no URL if the host may have a plane, which has its own.
func checkURLFlag(url string) error {
	if url != "" {
		_, err := parseURL("--url", url)
		return err
	}
	if _, err := datadir.LoadPlaneConfig(PlaneDir); errors.Is(err, fs.ErrNotExist) && !exists(restoringFile) {
		return fault.Usagef("--url URL is missing").WithHint("planed setup --url https://HOST")
	}
	return nil
}

// runSteps starts no further step after a failure or an interrupt.
func runSteps(ctx context.Context, steps ...func(context.Context) error) error {
	for _, step := range steps {
		if err := ctx.Err(); err != nil {
			return err
		}
		if err := step(ctx); err != nil {
			return err
		}
	}
	return nil
}

func (inst *installer) probeAndBuildResult(ctx context.Context) *Result {
	result := &Result{Plane: inst.plane, PublicPorts: slices.Compact([]string{portOf(inst.newLayout.planeURL), portOf(inst.newLayout.depotURL)})}
	inst.probeURLs(ctx, result)
	if exists(rootKeyFile) {
		result.RootKeyPath = rootKeyFile
	}
	if exists(inst.RecoveryKeyPath) {
		result.RecoveryKeyPath = inst.RecoveryKeyPath
	}
	// scp also needs brackets around an IPv6 address.
	result.LatestBackupSCPPath = net.JoinHostPort(hostOf(inst.newLayout.planeURL), filepath.Join(BackupDir, backup.LatestLink))
	return result
}

// lockHost lets one setup, backup or restore run at a time.
func lockHost() (unlock func(), err error) {
	if err := checkSystemdAndRoot(); err != nil {
		return nil, err
	}

	lock, err := os.OpenFile(lockFile, os.O_RDWR|os.O_CREATE, 0o600)
	if err != nil {
		return nil, err
	}

	if filelock.WaitLock(context.Background(), lock, connectTimeout, 100*time.Millisecond) != nil { // a timer that setup starts can be due at once
		lock.Close()
		return nil, fault.New(fault.Refused, wire.CodeConflict, "another planed setup or backup is running")
	}

	return func() { lock.Close() }, nil
}

func checkSystemdAndRoot() error {
	if !exists("/run/systemd/system") {
		return fault.New(fault.Refused, "no_systemd", "planed setup requires systemd, which is not running on this host").
			WithHint("create the plane with planed init, and have your service manager run planed serve and depotd serve under separate accounts")
	}
	if os.Geteuid() != 0 {
		return fault.New(fault.Refused, wire.CodeForbidden, "only root can set up, back up or restore the services").
			WithHint("run the command with sudo: %s\nwithout root, use planed init and planed serve", sudoCommandLine())
	}
	return nil
}

// sudoCommandLine returns the running command for a hint.
func sudoCommandLine() string {
	self, _ := os.Executable() // sudo does not search the person's PATH
	return command.Quote(slices.Concat([]string{"sudo", cmp.Or(self, "planed")}, os.Args[1:])...)
}

func (inst *installer) loadOldAndNewLayout(context.Context) (err error) {
	if inst.plane, err = datadir.LoadPlaneConfig(PlaneDir); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}

	settings, err := readFileOrEmpty(depotSettingsFile)
	if err != nil {
		return err
	}

	inst.oldLayout.planeURL = inst.plane.URL
	inst.URL = cmp.Or(inst.URL, inst.plane.URL)
	inst.oldLayout.depotURL, _ = wire.NormalizePlaneURL(envFileValue(settings, "URL")) // a depot without a valid URL gets one
	inst.newLayout, err = wantedLayout(inst.Options, inst.oldLayout)
	return err
}

func (inst *installer) checkUnits(ctx context.Context) error {
	if err := reloadUnits(ctx); err != nil {
		return err
	}

	for _, u := range slices.Sorted(maps.Keys(inst.newLayout.listenAddrs())) {
		state := u.property(ctx, "LoadState")
		hint := "systemctl status " + string(u)
		switch {
		case u.isMissingOrFromSetup(ctx, state):
			source, err := u.sourceProgramPath()
			if err != nil {
				return err
			}
			inst.sourceProgramByUnit[u] = source
			continue
		case state == "loaded":
			continue
		case state == "masked":
			hint = "systemctl unmask " + string(u)
		case u == nginxUnit:
			hint = installNginxHint
		}

		return fault.New(fault.NotFound, wire.CodeNotFound, "cannot use the service %s: its unit is %s", u, state).WithHint("%s", hint)
	}

	if inst.newLayout.sharesPort() {
		return inst.testNginxConfig(ctx)
	}

	return nil
}

// ownListenAddrs returns where our services listen now. A run that was interrupted can have moved only some of them.
func (inst *installer) ownListenAddrs(ctx context.Context) map[string]bool {
	listeners := inst.oldLayout.listenAddrs()
	if exists(planeDropIn) {
		listeners[planeUnit] = innerPlaneAddr
	} else if inst.oldLayout.planeURL != "" {
		listeners[planeUnit] = ":" + portOf(inst.oldLayout.planeURL)
	}

	if !exists(nginxConfigPath()) {
		delete(listeners, nginxUnit)
	}

	ours := map[string]bool{}
	for u, addr := range listeners {
		ours[addr] = ours[addr] || u.isActive(ctx)
	}

	settings, _ := readFileOrEmpty(depotSettingsFile) // loadOldAndNewLayout has reported any error
	for former := range strings.SplitSeq(envFileValue(settings, formerListen), ",") {
		if _, port, err := net.SplitHostPort(former); err == nil && depotUnit.isActive(ctx) {
			ours[":"+port] = true
		}
	}

	return ours
}

// checkPorts accepts a port that is in use only if one of our services has it.
func (inst *installer) checkPorts(ctx context.Context) error {
	ours := inst.ownListenAddrs(ctx)
	listeners := inst.newLayout.listenAddrs()
	for _, u := range slices.Sorted(maps.Keys(listeners)) {
		err := tryListen(listeners[u])
		if err == nil || ours[listeners[u]] {
			continue
		}

		_, port, _ := net.SplitHostPort(listeners[u])
		hint := fmt.Sprintf("to see which program is using the port, run: ss -ltnp 'sport = :%s'\nstop that program", port)
		switch {
		case inst.isRestore: // the machines would not find another port
		case u == depotUnit && !inst.newLayout.sharesPort():
			hint += ", or choose another port in --depot-url"
		case u == nginxUnit || !inst.newLayout.sharesPort():
			hint += ", or choose another port in --url"
		}

		return fault.New(fault.Refused, "port_in_use", "%s cannot use port %s: %w", u, port, err).WithHint("%s", hint)
	}

	return nil
}

// probeURLs connects as a machine would. A failure is no error, because a host cannot always reach its own public address.
func (inst *installer) probeURLs(ctx context.Context, result *Result) {
	try := func(url, port, pin string, moreProtocols ...string) error {
		if err := checkServerPin(ctx, net.JoinHostPort(hostOf(url), port), url, pin, moreProtocols...); err != nil && ctx.Err() == nil {
			return fmt.Errorf("cannot reach %s from this host: %w", url, err)
		}
		return nil
	}
	plane, depot := inst.newLayout.planeURL, inst.newLayout.depotURL

	if err := try(plane, portOf(plane), inst.plane.CAPin); err != nil {
		result.UnreachableURLErrors = append(result.UnreachableURLErrors, err)
	}

	err := try(depot, portOf(depot), inst.depotPin)
	mayFallBack := portOf(plane) == "443" && !inst.newLayout.sharesPort() && len(result.UnreachableURLErrors) == 0
	switch {
	case err == nil:
	case mayFallBack && try(depot, "443", inst.depotPin, alpn.Depot) == nil:
		inst.ReportStep("depot", "reachable on port 443; only older agents and workstations need port %s, which is blocked", portOf(depot))
		result.PublicPorts = []string{"443"}
	default:
		result.UnreachableURLErrors = append(result.UnreachableURLErrors, err)
	}
}

// describeStarted returns how to report the result of unit.enableAndStart.
func describeStarted(started bool) string {
	if started {
		return "started"
	}
	return "already running"
}
