package cli

import (
	"context"
	"os/exec"
	"os/signal"
	"path/filepath"
	"syscall"

	"fleet.example/fleet/agentd/installation"
	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/system/agentpath"
)

// yieldIfOtherHost reports whether the installation belongs to another host, in which case agentd must not run. Hosts
// that share a home directory also share the service files, so each host tries to start the agents of all the others
// too.
func yieldIfOtherHost(ctx context.Context, c *command.Call, data string, rec *wire.ServiceRecord) (bool, error) {
	if c.Getenv(socketsEnv) != "" { // a restart in place: the agent was already running on this host
		return false, nil
	}
	if foreign, err := installation.BelongsToOtherHost(data); !foreign {
		return false, err
	}

	f := errOtherHost(data)
	c.Notef("agentd: %s; %s", f.Msg, f.Hint)
	if err := installation.MarkHomeShared(data); err != nil {
		c.Notef("agentd: cannot record that several hosts share the home directory: %v", err)
	}

	// systemd would restart the agent even after exit code 0, so stop the unit. This affects only this host.
	isSystemdUnit := rec != nil && len(rec.StopCommand) > 0 && rec.StopCommand[0] == "systemctl"
	if isSystemdUnit && c.Getenv("NOTIFY_SOCKET") != "" {
		// Wait for systemd's SIGTERM. If agentd exited before the signal, systemd would mark the unit as failed.
		ctx, stop := signal.NotifyContext(ctx, syscall.SIGTERM)
		defer stop()
		ctx, cancel := context.WithTimeout(ctx, startTimeout)
		defer cancel()
		if err := exec.CommandContext(ctx, rec.StopCommand[0], rec.StopCommand[1:]...).Run(); err != nil && ctx.Err() == nil {
			c.Notef("agentd: cannot stop %s on this host: %v", rec.Unit, err)
		}
	}

	return true, nil
}

// requireOrAdoptHost returns an error if the installation belongs to another host. With --adopt, it assigns the
// installation to this host instead.
func requireOrAdoptHost(data string, adopt bool) error {
	if adopt {
		return installation.AdoptFromOtherHost(data)
	}
	if foreign, err := installation.BelongsToOtherHost(data); !foreign {
		return err
	}
	return errOtherHost(data)
}

func errOtherHost(data string) *fault.Error {
	return fault.New(fault.Failure, "other_host", "the installation in %s belongs to another host that shares this home directory", data).
		WithHint("if this host replaces the other one, take over the installation with: %s start --adopt",
			command.Quote(filepath.Join(data, agentpath.CurrentLink, "agentd")))
}
