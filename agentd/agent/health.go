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

// healthCheckTimeout is how long a person who asks for the probes waits for the health checks.
const healthCheckTimeout = 10 * time.Second

func (a *Agent) setUpHealth() {
	a.health = &health.Keeper{
		Dir:         filepath.Join(a.Dirs.Data, agentpath.ChecksDir),
		FailingFile: filepath.Join(a.Dirs.Data, agentpath.FailingChecksFile),
		RunCheck:    a.runHealthCheck,
		ExtraChecks: releaseChecks{a}.all,
		IsPaused:    a.stopLatched.Load,
		OnBlockerChange: func() {
			a.probes.RecheckOwn()
			a.checkInSoon() // Recheck compares only codes, and all checks have the same
		},
		Log: a.Log,
	}

	if err := os.Mkdir(a.health.Dir, 0o700); err != nil && !errors.Is(err, fs.ErrExist) {
		a.Log.Warn("cannot create the directory for health checks", "error", err)
	}
	a.health.Init()
}

func (a *Agent) runHealthCheck(ctx context.Context, path string) health.Outcome {
	return health.ExecuteFile(ctx, a.sessions.NewHealthCheckJob(), path, a.healthCheckEnviron(ctx))
}

// healthCheckEnviron returns the variables that every order gets.
func (a *Agent) healthCheckEnviron(ctx context.Context) []string {
	kept, _ := login.Load(a.Dirs.Data) // orders log this error
	env := login.Environ(login.NewContext(ctx, kept), a.Account.Environ(a.Getenv))
	return append(env, session.DataDirVariables(a.Dirs.Data)...)
}

// probeNow runs the health checks and the probes, and waits for them.
func (a *Agent) probeNow(ctx context.Context) error {
	limited, cancel := context.WithTimeout(ctx, healthCheckTimeout)
	defer cancel()
	a.health.RunNow(limited)
	a.factsWrittenAt.Store(nil) // the write tests the disk
	return a.probes.ProbeNow(ctx)
}

// HealthChecks implements api.Agent.
func (a *Agent) HealthChecks() wire.HealthChecks {
	return wire.HealthChecks{Schema: wire.SchemaHealthChecks, Dir: a.health.Dir, Checks: a.health.Results()}
}
