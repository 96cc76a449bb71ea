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

// healthWait is how long a person who asks for the probes waits for the health checks.
const healthWait = 10 * time.Second

func (a *Agent) setUpHealth() {
	a.health = &health.Keeper{
		Dir:    filepath.Join(a.Dirs.Data, agentpath.ChecksDir),
		Note:   filepath.Join(a.Dirs.Data, agentpath.FailingChecksFile),
		Run:    a.runHealthCheck,
		Others: releaseChecks{a}.all,
		Paused: a.latched.Load,
		Changed: func() {
			a.probes.Recheck()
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
	return health.ExecuteFile(ctx, a.sessions.NewCheck(), path, a.checkEnviron(ctx))
}

// checkEnviron returns the variables that every order gets.
func (a *Agent) checkEnviron(ctx context.Context) []string {
	kept, _ := login.Kept(a.Dirs.Data) // orders log this error
	env := login.Environ(login.With(ctx, kept), a.Account.Environ(a.Getenv))
	return append(env, session.Variables(a.Dirs.Data)...)
}

// probeNow runs the health checks and the probes, and waits for them.
func (a *Agent) probeNow(ctx context.Context) error {
	limited, cancel := context.WithTimeout(ctx, healthWait)
	defer cancel()
	a.health.Now(limited)
	a.factsWritten.Store(nil) // the write tests the disk
	return a.probes.Now(ctx)
}

// HealthChecks implements api.Agent.
func (a *Agent) HealthChecks() wire.HealthChecks {
	return wire.HealthChecks{Schema: wire.SchemaHealthChecks, Dir: a.health.Dir, Checks: a.health.Results()}
}
