package cli

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/hashicorp/go-hclog"

	"fleet.example/fleet/agentd/agent"
	"fleet.example/fleet/agentd/logfile"
	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/system/agentpath"
	"fleet.example/fleet/core/system/durable"
	"fleet.example/fleet/core/text/printable"
)

// An update is provisional until the new version has checked in with the plane.
//
// The running agent execs the new version while the `current` symlink still points to the old one. A separate
// process, the update monitor, runs the old version and waits until the plane has answered a check-in from the new one.
// Only then does the monitor switch `current`. A crash or power cut before that point therefore brings back
// the old version, which is known to work. If the new version runs but never checks in, the monitor rolls
// back, even if no person is connected (R4). The program that requested the update may safely take the same
// steps concurrently.

const (
	// trialTimeout is the time limit for a new version's first successful check-in.
	trialTimeout = 90 * time.Second
	// trialExitTimeout is how long the update monitor waits for a failed version to exit. After that, it kills the
	// process, and the service manager starts the version that `current` names.
	trialExitTimeout  = 10 * time.Second
	trialPollInterval = 200 * time.Millisecond
)

type updateMonitorOptions struct {
	trialArtifactID string
	timeout         time.Duration
	agentPID        int
}

func updateMonitorCommand() *command.Command {
	var opts updateMonitorOptions
	return &command.Command{Name: "oversee", ArgsUsage: "ARTIFACT", MinArgs: 1, MaxArgs: 1, Positional: []*string{&opts.trialArtifactID}, Hidden: true,
		Summary: "wait for a new version to check in, and roll back if it does not",
		Flags: command.Flags{command.Duration(&opts.timeout, "within", trialTimeout, "how `LONG` to wait"),
			command.Int(&opts.agentPID, "process", 0, "process `ID` of the agent, which is the parent of this process")},
		Run: withDirs(func(ctx context.Context, c *command.Call, d agentpath.Dirs) error {
			log := hclog.New(&hclog.LoggerOptions{Name: "agentd", Output: printable.NewWriter(logfile.Open(filepath.Join(d.Data, agentpath.LogFile)))})
			o := &updateMonitor{dirs: d, trialArtifactID: opts.trialArtifactID, log: log, mintClient: newMintClient(d.Runtime), agentPID: opts.agentPID}
			o.mintClient.http.Timeout = trialExitTimeout
			return o.run(ctx, opts.timeout)
		})}
}

// startUpdateMonitor starts the process that monitors the new version after an update, and returns its PID. If that
// process cannot start, the update continues, and monitoring is left to the program that requested the update.
func startUpdateMonitor(d agentpath.Dirs, t agent.UpdateTrial, log hclog.Logger) []int {
	if t.ArtifactID == "" {
		return nil
	}
	if t.CheckInTimeout == 0 {
		t.CheckInTimeout = trialTimeout
	}

	self, err := os.Executable()
	if err != nil {
		log.Warn("cannot start the process that monitors the new version", "error", err)
		return nil
	}

	cmd := exec.Command(self, "oversee", t.ArtifactID, "--within", t.CheckInTimeout.String(),
		"--process", strconv.Itoa(os.Getpid()), "--data", d.Data, "--runtime", d.Runtime)
	cmd.SysProcAttr = &syscall.SysProcAttr{Setsid: true}
	if err := cmd.Start(); err != nil {
		log.Warn("cannot start the process that monitors the new version", "error", err)
		return nil
	}

	return []int{cmd.Process.Pid}
}

// updateMonitor monitors the new version after an update and rolls back if it fails. It runs as a separate
// process, from the old version's executable.
type updateMonitor struct {
	dirs            agentpath.Dirs
	trialArtifactID string
	log             hclog.Logger
	mintClient      *agentClient
	agentPID        int
}

func (m *updateMonitor) run(ctx context.Context, timeout time.Duration) error {
	trial, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()

	tick := time.NewTicker(trialPollInterval)
	defer tick.Stop()

	for {
		var st wire.AgentStatus
		switch err := m.mintClient.call(trial, "GET", wire.PathStatus, nil, &st); {
		case err != nil && m.agentExited():
			m.log.Warn("the new version exited during its trial", "left", m.trialArtifactID[:12])
			return nil // the next start runs the version that `current` names
		case err != nil: // the agent does not answer yet
		case st.ArtifactHash == m.trialArtifactID && st.LastCheckIn != nil && st.LastCheckIn.OK:
			m.log.Info("the new version has checked in", "artifact", m.trialArtifactID[:12])
			return commitVersion(m.dirs.Data, m.trialArtifactID)
		case st.ArtifactHash != m.trialArtifactID:
			m.log.Warn("the new version exited, and another version is running", "left", m.trialArtifactID[:12], "runs", st.Version)
			return nil
		}

		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-trial.Done():
			m.log.Warn("the new version has not checked in; returning to the old one", "left", m.trialArtifactID[:12])
			return m.rollBack(ctx)
		case <-tick.C:
		}
	}
}

// rollBack asks the agent to restart as the old version, which the `current` symlink still points to. If the
// agent does not restart, rollBack kills it.
func (m *updateMonitor) rollBack(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, trialExitTimeout)
	defer cancel()

	m.mintClient.call(ctx, "POST", wire.PathRestart, nil, nil) // ignore the error: the loop below checks whether the agent restarted
	for ctx.Err() == nil {
		var st wire.AgentStatus
		if m.mintClient.call(ctx, "GET", wire.PathStatus, nil, &st) == nil && st.ArtifactHash != m.trialArtifactID {
			return nil
		}
		select {
		case <-ctx.Done():
		case <-time.After(trialPollInterval):
		}
	}

	if m.agentPID <= 1 || m.agentExited() {
		return nil // the service manager starts the old version next
	}

	return syscall.Kill(m.agentPID, syscall.SIGKILL)
}

// agentExited reports whether this process has a new parent. The agent's process ID may then have been reused.
func (m *updateMonitor) agentExited() bool {
	return m.agentPID > 1 && os.Getppid() != m.agentPID
}

// commitVersion points `current` at a version that has passed its trial. If agentpath.SkippedVersionFile excludes this version from
// automatic updates, commitVersion removes that file.
func commitVersion(data, artifact string) error {
	current, next := filepath.Join(data, agentpath.CurrentLink), filepath.Join(agentpath.VersionsDir, artifact)
	was, err := os.Readlink(current)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}

	if was != next {
		if was != "" {
			if err := replaceSymlink(was, filepath.Join(data, agentpath.PreviousLink)); err != nil {
				return err
			}
		}
		if err := replaceSymlink(next, current); err != nil {
			return err
		}
	}

	skippedFile := filepath.Join(data, agentpath.SkippedVersionFile)
	if b, err := os.ReadFile(skippedFile); err == nil && strings.TrimSpace(string(b)) == artifact {
		return durable.Remove(skippedFile)
	}

	return nil
}

// replaceSymlink changes the target of a symbolic link with one rename.
func replaceSymlink(to, link string) error {
	tmp := fmt.Sprintf("%s.%d", link, os.Getpid())
	if err := os.Symlink(to, tmp); err != nil {
		return err
	}
	if err := durable.Rename(tmp, link); err != nil {
		return errors.Join(err, os.Remove(tmp))
	}
	return nil
}
