package session

import (
	"context"
	"io"
	"os"
	"os/signal"
	"strings"
	"syscall"

	"fleet.example/fleet/core/command"
	"fleet.example/fleet/core/fault"
	"fleet.example/fleet/core/invocation/factory"
	"fleet.example/fleet/core/protocol/wire"
	"fleet.example/fleet/core/remote/reach"
	"fleet.example/fleet/core/remote/sshproxy"
	"fleet.example/fleet/core/system/pipesize"
	"fleet.example/fleet/core/system/stdio"
	"fleet.example/fleet/core/workstation/lookup"
	"fleet.example/fleet/core/workstation/sshsetup"
)

// proxyPipeSize lets a stream keep enough data in flight to get lanes, even on a busy workstation.
const proxyPipeSize = 1 << 20

type sshProxyOptions struct{ host, suffix string }

func sshProxyCommand(via reach.Reach) *command.Command {
	var opts sshProxyOptions
	return &command.Command{
		Name:      "ssh-proxy",
		ArgsUsage: "MACHINE",
		Summary:   "serve ssh as its ProxyCommand; see fleet help ssh-setup",
		Help: `fleet answers ssh on standard input and output, on this workstation, and carries out its requests
through the machine's agent. It chooses the route as fleet shell does.`,
		MinArgs: 1, MaxArgs: 1,
		Positional:         []*string{&opts.host},
		ReadsStdin:         true,
		ExternalMayReplace: true,
		Flags:              command.Flags{command.String(&opts.suffix, "suffix", "fleet", "remove a dot and `WORD` from the end of MACHINE")},
		Run:                factory.AdaptRun(func(ctx context.Context, c *factory.Call) error { return runSSHProxy(ctx, c, via, opts) }),
	}
}

func runSSHProxy(ctx context.Context, c *factory.Call, via reach.Reach, opts sshProxyOptions) error {
	if command.IsTerminal(c.Stdin) {
		return fault.Usagef("only ssh can run this command").WithHint("fleet help ssh-setup")
	}
	setup, err := openSSHSetup(c, opts.suffix)
	if err != nil {
		return err
	}
	hostKey, err := setup.HostKey()
	if err != nil {
		return err
	}

	// Ctrl-C reaches the proxy's process group even if ssh lives on, as a ControlMaster does. Ignoring it would affect children.
	signal.Reset(syscall.SIGINT)
	signal.Notify(make(chan os.Signal, 1), syscall.SIGINT, syscall.SIGQUIT, syscall.SIGHUP, syscall.SIGPIPE)
	if in, isFile := stdio.AsFile(c.Stdin); isFile {
		pipesize.Enlarge(in, proxyPipeSize)
	}
	if out, isFile := stdio.AsFile(c.Stdout.Raw()); isFile {
		pipesize.Enlarge(out, proxyPipeSize)
	}

	return sshproxy.Serve(ctx, sshproxy.Config{
		In: c.Stdin, Out: c.Stdout.Raw(), HostKey: hostKey, HasNoStderr: isDiscarded(c.Stderr.Raw()), OnLogin: leaveTerminalJob,
		Connect: func(ctx context.Context, user string) (*reach.Agent, error) {
			return opts.connect(reach.WithAttendingUser(ctx), c, via, setup, user)
		},
		Describe: func(err error) string {
			var text strings.Builder
			command.PrintError(c.Stderr.WithWriter(&text), "fleet", fault.Of(err))
			return text.String()
		},
	})
}

func (opts sshProxyOptions) connect(ctx context.Context, c *factory.Call, via reach.Reach, setup sshsetup.Setup, user string) (*reach.Agent, error) {
	word := strings.TrimSuffix(opts.host, "."+opts.suffix)
	if err := lookup.CheckNameOrID(word); err != nil {
		return nil, err
	}

	if !wire.IsMachineID(word) {
		if twin := sshsetup.Twin(knownNames(ctx, c, setup, word), word); twin != "" {
			machine, err := via.Find(ctx, c, word)
			if err != nil {
				return nil, err
			}
			return nil, fault.Usagef("ssh can confuse %s with the machine %s, because it ignores case when it shares a connection", word, twin).
				WithHint("rename one of them, or use the ID: ssh %s.%s", machine.ID, opts.suffix)
		}
	}

	if user == sshsetup.AnyAccount {
		return via.OpenExactly(ctx, c, word, nil)
	}
	return via.OpenExactly(ctx, c, word, []string{user})
}

func isDiscarded(w io.Writer) bool {
	file, isFile := stdio.AsFile(w)
	if !isFile {
		return false
	}

	got, _ := file.Stat()
	null, _ := os.Stat(os.DevNull)
	return os.SameFile(got, null)
}

// leaveTerminalJob moves this process out of the job of the ssh that started it. With ControlPersist, other commands share
// this proxy, and Ctrl-Z in the first one must not stop them. The call fails if the process leads a group already.
func leaveTerminalJob() { syscall.Setsid() }
