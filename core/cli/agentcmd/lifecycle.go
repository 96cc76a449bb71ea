package agentcmd

import (
	"context"
	"fmt"
	"time"

	"fleet.example/fleet/core/agentclient"
	"fleet.example/fleet/core/cli/reach"
	"fleet.example/fleet/core/cli/view"
	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/operator/fanout"
	"fleet.example/fleet/core/wire"
)

func stopCommand(via reach.Reach) *command.Command {
	return agentDeed(via, command.Command{Name: "stop", Summary: "stop the agent of a machine",
		Help: "The agent tells the plane that it is stopping. It stays stopped until fleet start, even after a reboot, a login, an install or an update. Running sessions continue."},
		"stop", func(ctx context.Context, _ *fanout.One, t reach.Target, a *agentclient.Client) (*wire.AgentStatus, error) {
			s, err := a.Stop(ctx, wire.ReasonPerson)
			if reach.Unreachable(err) {
				return t.Control(ctx, "stop") // records the stop even if the agent is not running
			}
			return s, err
		})
}

func startCommand(via reach.Reach) *command.Command {
	return agentDeed(via, command.Command{Name: "start", Summary: "start the agent of a machine after a stop"},
		"start", func(ctx context.Context, _ *fanout.One, t reach.Target, _ *agentclient.Client) (*wire.AgentStatus, error) {
			return t.Control(ctx, "start")
		})
}

// restartWait is how long fleet waits for a restarted agent.
const restartWait = 30 * time.Second

func restartCommand(via reach.Reach) *command.Command {
	return agentDeed(via, command.Command{Name: "restart", Summary: "restart the agent of a machine",
		Help: "Running sessions continue. If the agent is not running, fleet starts it, unless a person stopped it. In that case, use fleet start."},
		"restart", func(ctx context.Context, _ *fanout.One, t reach.Target, a *agentclient.Client) (*wire.AgentStatus, error) {
			before, err := a.Restart(ctx)
			if f := fault.Of(err); f != nil && f.Exit == fault.Unreachable { // the agent does not answer, and no person has stopped it
				return t.Control(ctx, "restart")
			}
			if err != nil {
				return nil, err
			}
			return awaitRestart(ctx, a, before)
		})
}

// awaitRestart waits until the new agent process answers.
func awaitRestart(ctx context.Context, a *agentclient.Client, before *wire.AgentStatus) (*wire.AgentStatus, error) {
	ctx, cancel := context.WithTimeout(ctx, restartWait)
	defer cancel()
	for {
		s, err := a.Status(ctx)
		if err == nil && (s.PID != before.PID || s.StartedAt != nil && before.StartedAt != nil && !s.StartedAt.Equal(before.StartedAt.Time)) {
			return s, nil
		}
		select {
		case <-ctx.Done():
			return nil, fault.New(fault.NotYet, "not_restarted", "the agent does not answer after the restart")
		case <-time.After(100 * time.Millisecond):
		}
	}
}

func drainCommand(via reach.Reach) *command.Command {
	cmd := agentDeed(via, command.Command{Name: "drain", Summary: "refuse new sessions on a machine",
		Help: `Running sessions continue, and fleet attach still works. The machine refuses new sessions from
everybody until fleet undrain. Files, copies and forwards still work. The machine keeps
draining after a restart or reboot.

With --wait, the command returns when no session runs and no workspace is being created, prepared
or removed. If --timeout ends first, the exit code is 8, and the machine keeps draining.`,
		Flags: command.Flags{command.Bool(nil, "wait", "wait until no session runs"),
			command.Duration(nil, "timeout", 0, "with --wait, give up on a machine after `D`; 0 means no limit")}},
		"drain", func(ctx context.Context, o *fanout.One, _ reach.Target, a *agentclient.Client) (*wire.AgentStatus, error) {
			s, err := a.Drain(ctx)
			if err == nil && o.Bool("wait") {
				return awaitIdle(ctx, a, o.Span("timeout"))
			}
			return s, err
		})
	run := cmd.Run
	cmd.Run = func(ctx context.Context, c *command.Call) error {
		if c.IsSet("timeout") && !c.Bool("wait") {
			return fault.Usagef("--timeout needs --wait")
		}
		return run(ctx, c)
	}
	return cmd
}

// stateWords describes the state of an agent.
func stateWords(s *wire.AgentStatus) string {
	if s.Draining {
		return fmt.Sprintf("draining, %s", view.Count(s.Sessions, "session runs", "sessions run"))
	}
	return s.State
}

func awaitIdle(ctx context.Context, a *agentclient.Client, limit time.Duration) (*wire.AgentStatus, error) {
	if limit > 0 {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, limit)
		defer cancel()
	}
	busy := ""
	for {
		s, err := a.Status(ctx)
		switch {
		case err == nil && s.Sessions > 0:
			busy = view.Count(s.Sessions, "session still runs", "sessions still run")
		case err == nil && s.Workspaces > 0: // a workspace that is being prepared may still start a session requested before the drain
			busy = view.Count(s.Workspaces, "workspace is", "workspaces are") + " still being created, prepared or removed"
		case err == nil:
			return s, nil
		case ctx.Err() == nil && !reach.Unreachable(err):
			return nil, err
		case busy == "":
			busy = "the agent does not answer"
		}
		select {
		case <-ctx.Done():
			if limit > 0 && ctx.Err() == context.DeadlineExceeded {
				return nil, fault.New(fault.NotYet, "not_yet", "%s after %v", busy, limit)
			}
			return nil, ctx.Err()
		case <-time.After(time.Second):
		}
	}
}

func undrainCommand(via reach.Reach) *command.Command {
	return agentDeed(via, command.Command{Name: "undrain", Summary: "allow new sessions on a machine again"},
		"undrain", func(ctx context.Context, _ *fanout.One, _ reach.Target, a *agentclient.Client) (*wire.AgentStatus, error) {
			return a.Undrain(ctx)
		})
}
