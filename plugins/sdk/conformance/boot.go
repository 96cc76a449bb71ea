package conformance

import (
	"context"
	"errors"
	"fmt"
	"path"
	"regexp"
	"slices"
	"strings"

	"fleet.example/fleet/plugins/sdk"
)

// The test must not reboot the machine, so these checks look for the known reasons why a service does not return.

// volatileDirs are empty after a boot.
var volatileDirs = []string{"/run", "/var/run", "/tmp", "/dev/shm"}

// noAutostart matches the setting with which supervisord and circus wait for a manual start.
var noAutostart = regexp.MustCompile(`(?mi)^autostart *[=:] *(false|no|off|0)\b`)

func isBelow(file, dir string) bool { return dir != "" && strings.HasPrefix(file, dir+"/") }

// checkStartsAtBoot examines a service that was enabled, and then stopped.
func (t *testService) checkStartsAtBoot(ctx context.Context) error {
	st, err := t.awaitState(ctx, sdk.StateStopped)
	if err != nil {
		return err
	}
	if !st.AtBoot {
		return errors.New("after Stop, the status no longer has AtBoot; only Disable may undo Enable")
	}

	var problems []string
	for _, f := range t.rendered.Files {
		isKept := isBelow(f.Path, t.spec.DataDir) || isBelow(f.Path, t.env.Facts.Home)
		if !isKept && slices.ContainsFunc(volatileDirs, func(dir string) bool { return isBelow(f.Path, dir) }) {
			problems = append(problems, f.Path+" is in a directory that a reboot empties")
		}
		if content, _, _ := t.host.ReadFile(ctx, f.Path, 0); noAutostart.Match(content) { // Enable may have changed the file
			problems = append(problems, f.Path+" turns autostart off")
		}
		if path.Base(f.Path) == "run" { // a service directory of runit, s6 or daemontools
			down := path.Join(path.Dir(f.Path), "down")
			if found, _ := sdk.Exists(ctx, t.host, down); found {
				problems = append(problems, down+" keeps the service down")
			}
		}
	}

	return joinProblems(problems)
}

// removeRuntimeDir does what a boot does to the runtime directory of a stopped service, if the agent cannot create it again.
func (t *testService) removeRuntimeDir(ctx context.Context) (removed bool, err error) {
	isMadeAtBoot := slices.ContainsFunc(t.rendered.Files, func(f sdk.File) bool { return strings.Contains(f.Path, "/tmpfiles.d/") })
	isUnprivilegedSystemService := t.spec.Scope == sdk.ScopeSystem && t.spec.User != "root"
	if !isUnprivilegedSystemService || !isBelow(t.spec.RuntimeDir, "/run") || isMadeAtBoot {
		return false, nil
	}

	// The agent keeps only sockets there. A directory with anything else stays, and goes untested.
	const script = `rm -f -- "$0"/*.sock; [ ! -e "$0" ] || rmdir -- "$0"`
	r, err := t.host.Run(ctx, sdk.Command{Argv: []string{"/bin/sh", "-c", script, t.spec.RuntimeDir}, AsRoot: true})
	return err == nil && r.Exit == 0, err
}

// awaitRuntimeDir waits until the service, started without the plugin, has created its runtime directory.
func (t *testService) awaitRuntimeDir(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, respawnTimeout)
	defer cancel()

	for {
		if found, _ := sdk.Exists(ctx, t.host, t.spec.RuntimeDir); found {
			return nil
		}
		if !waitPollDelay(ctx) {
			return fmt.Errorf("the service does not create %s, so it would not start after a reboot; sdk.StartScript does that", t.spec.RuntimeDir)
		}
	}
}
