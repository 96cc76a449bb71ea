package agent

import (
	"context"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"time"

	"fleet.example/fleet/agentd/health"
	"fleet.example/fleet/agentd/login"
	"fleet.example/fleet/agentd/session"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/system/agentpath"
)

// healthCheckWaitTimeout is how long a person who asks for the probes waits for the health checks.
const healthCheckWaitTimeout = 10 * time.Second

func (a *Agent) setUpHealth() {
	a.healthChecks = &health.Keeper{
		Dir:              filepath.Join(a.Dirs.Data, agentpath.HealthChecksDir),
		FailingNamesFile: filepath.Join(a.Dirs.Data, agentpath.FailingChecksFile),
		RunCheck:         a.runHealthCheck,
		ExtraChecks:      releaseHealthChecks{a}.forCurrentVersions,
		IsPaused:         a.stoppedByUser.Load,
		OnBlockerChange: func() {
			a.readinessProbes.RecheckAgentBlockers()
			a.checkInSoon() // RecheckAgentBlockers compares only codes, and all checks have the same
		},
		Log: a.Log,
	}

	if err := os.Mkdir(a.healthChecks.Dir, 0o700); err != nil && !errors.Is(err, fs.ErrExist) {
		a.Log.Warn("cannot create the directory for health checks", "error", err)
	}
	a.healthChecks.Init()
}

func (a *Agent) runHealthCheck(ctx context.Context, path string) health.Outcome {
	return health.ExecuteFile(ctx, a.sessions.NewHealthCheckJob(), path, a.healthCheckEnviron(ctx))
}

// healthCheckEnviron returns the variables that every order gets.
func (a *Agent) healthCheckEnviron(ctx context.Context) []string {
	kept, _ := login.LoadForCommand(a.Dirs.Data) // orders log this error
	env := login.MergeEnviron(login.NewContext(ctx, kept), a.Account.SessionEnviron(a.Getenv))
	return append(env, session.DataDirEnv(a.Dirs.Data)...)
}

// runChecksAndProbes runs the health checks and the probes, and waits for them.
func (a *Agent) runChecksAndProbes(ctx context.Context) error {
	limited, cancel := context.WithTimeout(ctx, healthCheckWaitTimeout)
	defer cancel()
	a.healthChecks.RunNow(limited)
	a.probeFactsWrittenAt.Store(nil) // the write tests the disk
	return a.readinessProbes.ProbeNow(ctx)
}

// HealthCheckResults implements api.Agent.
func (a *Agent) HealthCheckResults() wire.HealthChecks {
	return wire.HealthChecks{Schema: wire.SchemaHealthChecks, Dir: a.healthChecks.Dir, Checks: a.healthChecks.Results()}
}
