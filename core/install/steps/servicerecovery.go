package steps

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path"
	"slices"
	"strings"

	"fleet.example/fleet/core/install/osservice"
	"fleet.example/fleet/core/install/servicestate"
	"fleet.example/fleet/core/system/agentpath"
	"fleet.example/fleet/core/system/durable"
	"fleet.example/fleet/plugins/sdk"
)

// RecoveryStartedFile is the file in the data directory that the recovery service creates when it starts.
const RecoveryStartedFile = "service.watching"

// maxJournal limits the journal, in bytes.
const maxJournal = 8 << 20

// serviceJournal is the content of servicestate.JournalFile. It is written before the recovery service is registered, and
// removed after that service, so whatever an interruption leaves can be found.
type serviceJournal struct {
	OldConfig      serviceConfig      `json:"Old"`
	NextConfig     serviceConfig      `json:"Next"`
	PriorState     servicestate.State `json:"State"`    // before the change
	RecoveryConfig *serviceConfig     `json:"Recovery"` // nil if there is no recovery service
	Changing       bool               `json:"Changing"` // the agent's service may be neither the old one nor a proven new one

	recoveryErr error // why no recovery service is running, or nil
}

func (c *serviceChange) journalFile() string {
	return path.Join(c.inst.Dirs.Data, servicestate.JournalFile)
}

func (c *serviceChange) writeJournal(j *serviceJournal) error {
	b, err := json.Marshal(j)
	if err != nil {
		return err
	}
	return durable.WriteFile(c.journalFile(), b, 0o600)
}

// startRecoveryService writes the journal and starts the recovery service. Starting it now, and not only at the next boot,
// proves that it works, and covers a step that is killed.
func (c *serviceChange) startRecoveryService(ctx context.Context) (*serviceJournal, error) {
	j := &serviceJournal{OldConfig: c.oldConfig, NextConfig: c.nextConfig, PriorState: c.priorState}
	j.recoveryErr = c.registerRecoveryService(ctx, j)
	j.Changing = j.recoveryErr == nil || !c.req.Unattended
	return j, c.writeJournal(j)
}

func (c *serviceChange) registerRecoveryService(ctx context.Context, j *serviceJournal) error {
	program, err := os.Executable()
	if err != nil {
		return err
	}

	l := c.oldConfig
	l.DisabledAtBoot = false
	l.Spec.Name = strings.Replace(l.Spec.Name, "agent", "recovery", 1)
	l.Spec.Argv = []string{program, ServiceVerb, "--data", l.Spec.DataDir, "--runtime", l.Spec.RuntimeDir, "watch"}

	// The guard is next to the latch. It must not run, because it would count these starts as crashes of the agent.
	l.Spec.Latch = path.Join(l.Spec.DataDir, agentpath.ServiceDir, agentpath.StopLatchFile)
	s, err := c.launchServicePlugin(ctx, l)
	if err != nil {
		return err
	}
	defer c.inst.deps.CloseManager(s.Manager)

	rendered, err := s.Render(ctx)
	if err != nil {
		return err
	}

	isShared := func(f sdk.File) bool {
		return hasPath(c.oldConfig.Files, f.Path) || hasPath(c.nextConfig.Files, f.Path)
	}
	if rendered.Unit == c.oldConfig.Record.Unit || slices.ContainsFunc(rendered.Files, isShared) {
		return errors.New("the plugin ignores Spec.Name, so it cannot register a second service")
	}

	l.Files = rendered.Files
	j.RecoveryConfig = &l
	if err := c.writeJournal(j); err != nil {
		return err
	}

	if err := c.writeFiles(ctx, l.Files); err != nil {
		return err
	}

	watching := path.Join(l.Spec.DataDir, RecoveryStartedFile)
	os.Remove(watching)
	if err := c.enableAndRestart(ctx, s, l); err != nil {
		return err
	}
	if !awaitFile(ctx, watching) { // a service that exits at once can look as if it were running
		return fmt.Errorf("the service %s does not start", rendered.Unit)
	}

	st, err := s.Manager.Status(ctx, s.Host, s.Spec)
	if err == nil && !st.AtBoot {
		err = fmt.Errorf("%s cannot start a service at boot", l.Record.Manager)
	}

	return err
}

// awaitFile waits for a file to be created.
func awaitFile(ctx context.Context, file string) bool {
	ctx, cancel := context.WithTimeout(ctx, restartTimeout)
	defer cancel()
	for delays := agentPollDelays(); ; {
		if _, err := os.Lstat(file); err == nil {
			return true
		}
		if delays.Wait(ctx) != nil {
			return false
		}
	}
}

// removeRecoveryAndJournal marks a change as finished, and removes the recovery service. j can be nil.
func (c *serviceChange) removeRecoveryAndJournal(ctx context.Context, j *serviceJournal) error {
	if j == nil {
		return nil
	}

	j.Changing = false
	if err := c.writeJournal(j); err != nil {
		return err
	}

	if j.RecoveryConfig != nil {
		if err := c.unregister(ctx, *j.RecoveryConfig); err != nil {
			c.inst.deps.warn("cannot stop the service %s: %v", j.RecoveryConfig.Spec.Name, err)
		}
		if err := errors.Join(c.removeFiles(ctx, j.RecoveryConfig.Files), osservice.SyncFileSystems(ctx, c.inst.RemoteShell)); err != nil {
			return err
		}
	}

	os.Remove(path.Join(c.inst.Dirs.Data, RecoveryStartedFile))
	return durable.Remove(c.journalFile())
}

// undoInterrupted undoes an interrupted change, if there is one.
func (c *serviceChange) undoInterrupted(ctx context.Context) error {
	b, err := durable.ReadPrivate(c.journalFile(), maxJournal)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}

	var j serviceJournal
	if json.Unmarshal(b, &j) != nil || c.inst.isNonRootSystemScope() { // the step writes no journal that would need root
		return durable.Remove(c.journalFile())
	}

	if j.Changing {
		undo := &serviceChange{inst: c.inst, launchPlugin: c.launchPlugin, oldConfig: j.OldConfig, nextConfig: j.NextConfig, priorState: j.PriorState}
		// Files that cut the power or killed the step must not be tried in a loop.
		undo.priorState.AppliedVersionID = j.NextConfig.PluginVersionID
		undo.priorState.OutdatedWarning = outdatedWarning("their replacement was interrupted", "to try again, run: fleet restart MACHINE --or-order")
		c.inst.deps.warn("restoring the old service files, because their replacement was interrupted")
		if err := undo.restoreOldConfig(ctx); err != nil {
			return err
		}
		c.inst.SetServiceRecord(&j.OldConfig.Record)
	}

	return c.removeRecoveryAndJournal(ctx, &j)
}
