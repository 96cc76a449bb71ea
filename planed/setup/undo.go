package setup

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"

	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/system/durable"
)

// ErrUndoFailed is part of the error of a Run that may have left the plane offline.
var ErrUndoFailed = errors.New("machines may be unable to check in, because restoring the previous settings also failed")

// checkpoint is the state of the services before a change. Setup replaces files only by renaming, so a hard link keeps the
// previous version of each, with its owner, mode and label.
type checkpoint struct {
	pathsByUnit     map[unit][]string
	wasActive       map[unit]bool
	nginxWasEnabled bool
}

func previousVersionPath(path string) string {
	return filepath.Join(filepath.Dir(path), "."+filepath.Base(path)+".previous")
}

// withRollback returns a step that runs the given steps. After a failure or an interrupt on a working server, it puts the services
// back as they were, because machines cannot check in while the plane is between two layouts.
func (inst *installer) withRollback(steps ...func(context.Context) error) func(context.Context) error {
	return func(ctx context.Context) error {
		servesMachines := inst.plane.URL == inst.newLayout.planeURL && planeUnit.isActive(ctx)
		if !servesMachines {
			return runSteps(ctx, steps...)
		}

		before, err := newCheckpoint(ctx)
		defer before.discard()
		if err != nil {
			return fmt.Errorf("cannot save the server's current settings: %w", err)
		}

		failure := runSteps(ctx, steps...)
		if failure == nil {
			return nil
		}

		changed, err := before.restore(context.WithoutCancel(ctx)) // each command has its own deadline
		if err != nil {
			return fault.New(fault.Failure, fault.CodeFailure, "%w; %w: %w", fault.Of(failure), ErrUndoFailed, err).
				WithHint("%s", fault.Of(err).Hint)
		}
		if changed {
			inst.ReportStep("undo", "restored the previous settings; the plane is running at %s", inst.newLayout.planeURL)
		}

		return failure
	}
}

func newCheckpoint(ctx context.Context) (*checkpoint, error) {
	c := &checkpoint{
		pathsByUnit: map[unit][]string{
			planeUnit: {planeUnit.localProgramPath(), planeUnit.localUnitFile(), planeDropIn, auditDropIn,
				notifyDropIn, notifySettings, notifyNetrc, destinationsDropIn, destinationsFile},
			depotUnit: {depotUnit.localProgramPath(), depotUnit.localUnitFile(), depotSettingsFile},
			nginxUnit: {nginxConfigPath(), nginxDropIn},
		},
		wasActive:       map[unit]bool{},
		nginxWasEnabled: nginxUnit.property(ctx, "UnitFileState") == "enabled",
	}

	c.discard() // a killed setup leaves its links behind
	for u, paths := range c.pathsByUnit {
		c.wasActive[u] = u.isActive(ctx)
		for _, path := range paths {
			if err := os.Link(path, previousVersionPath(path)); err != nil && !errors.Is(err, fs.ErrNotExist) {
				return c, err
			}
		}
	}

	return c, nil
}

func (c *checkpoint) discard() {
	for _, paths := range c.pathsByUnit {
		for _, path := range paths {
			os.Remove(previousVersionPath(path))
		}
	}
}

func isChangedSinceCheckpoint(path string) bool {
	now, errNow := os.Lstat(path)
	before, errBefore := os.Lstat(previousVersionPath(path))
	if errNow != nil || errBefore != nil {
		return (errNow == nil) != (errBefore == nil)
	}
	return !os.SameFile(now, before)
}

// restore leaves a service alone if it still runs with its previous files. It reports whether it had anything to do.
func (c *checkpoint) restore(ctx context.Context) (changed bool, _ error) {
	var errs []error
	replaced := map[unit]bool{}
	for _, u := range []unit{planeUnit, depotUnit, nginxUnit} {
		replaced[u] = slices.ContainsFunc(c.pathsByUnit[u], isChangedSinceCheckpoint)
		changed = changed || replaced[u] || c.wasActive[u] != u.isActive(ctx)
		if replaced[u] && u != nginxUnit { // nginx may serve other sites
			errs = append(errs, u.systemctl(ctx, "stop"))
		}
		for _, path := range c.pathsByUnit[u] {
			errs = append(errs, restorePreviousVersion(path))
		}
	}

	if !changed {
		return false, nil
	}

	errs = append(errs, reloadUnits(ctx))
	if replaced[nginxUnit] {
		errs = append(errs, c.restoreNginx(ctx))
	}

	for _, u := range []unit{planeUnit, depotUnit} {
		if c.wasActive[u] {
			errs = append(errs, retryUntilStartTimeout(ctx, func() error { // nginx frees its port a moment after the reload
				_, err := u.enableAndStart(ctx)
				return err
			}))
		}
	}

	return true, errors.Join(errs...)
}

func restorePreviousVersion(path string) error {
	if !isChangedSinceCheckpoint(path) {
		return nil
	}
	if _, err := os.Lstat(previousVersionPath(path)); err != nil {
		return durable.Remove(path)
	}
	return durable.Rename(previousVersionPath(path), path)
}

func (c *checkpoint) restoreNginx(ctx context.Context) error {
	var err error
	if !c.nginxWasEnabled {
		err = nginxUnit.systemctl(ctx, "disable")
	}
	if c.wasActive[nginxUnit] {
		return errors.Join(err, nginxUnit.systemctl(ctx, "reload-or-restart"))
	}
	return errors.Join(err, nginxUnit.systemctl(ctx, "stop"))
}
