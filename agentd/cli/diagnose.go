package cli

import (
	"context"
	"path/filepath"

	"fleet.example/fleet/agentd/logfile"
	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/system/agentpath"
)

func probeCommand() *command.Command {
	return &command.Command{Name: "probe", Summary: "run the probes and health checks now, and show the blockers",
		Help:  "The result is sent with the next check-in. The exit code is 0 even if the machine is blocked.",
		Flags: command.JSONFlags(false), Run: withExistingInstallation(runProbe)}
}

func runProbe(ctx context.Context, c *command.Call, d agentpath.Dirs) error {
	var s wire.AgentStatus
	err := newMintClient(d.Runtime).call(ctx, "POST", wire.PathProbe, nil, &s)
	return c.PrintResult(s, err, func() error { printReadiness(c.Stdout, s); return nil })
}

type logsOptions struct {
	follow bool
	lines  int
}

func logsCommand() *command.Command {
	var opts logsOptions
	return &command.Command{Name: "logs", Summary: "show the agent's log",
		Help: "This command reads the log files, so it also works when the agent is not running.",
		Flags: command.Flags{
			command.Bool(&opts.follow, "f", "keep printing new lines").Alias("follow"),
			command.Int(&opts.lines, "n", 100, "start with the last `N` lines").Alias("lines").HiddenAlias("tail")},
		Run: withExistingInstallation(func(ctx context.Context, c *command.Call, d agentpath.Dirs) error {
			if opts.lines < 0 {
				return fault.Usagef("-n must be at least 0, not %d", opts.lines)
			}
			return logfile.Print(ctx, filepath.Join(d.Data, agentpath.LogFile), opts.lines, opts.follow, c.Stdout.ProgramOutputWriter())
		})}
}
